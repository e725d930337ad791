-- Fencing for PostgreSQL 13 or newer, from any programming language.
--
-- A new holder claims before it reads, in a transaction of its own. Then it checks its token in each transaction that writes:
--
--     SELECT palisade_claim('<cluster ID>', 'orders/shard-7', 0, <token>);
--
--     BEGIN;
--     SELECT palisade_share('<cluster ID>', 'orders/shard-7', 0, <token>);
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the functions fail with SQLSTATE PF412, and DETAIL contains both tokens as JSON. Then roll back, stop
-- working and acquire the lock again.
--
-- palisade_fence makes a table refuse writes without a token. Its triggers also check the token that `palisade lock --fence postgres`
-- gives to each connection of a program, so that the program needs no call.
--
-- The row of the high-water mark stays locked until the commit, so the next holder waits for you. It ends your session after 1 s.
-- With REPEATABLE READ and SERIALIZABLE, a transaction can fail with SQLSTATE 40001. Repeat it: if its token is stale now, it gets
-- PF412.
--
-- Run this file when you start to fence a database. Run it again after an upgrade of Palisade: it then replaces the functions, and
-- keeps the marks. The file is one statement, so writers see either all old functions or all new ones.
DO $install$
DECLARE
    callers_path text := current_setting('search_path');
    -- The libraries set this in `create`, which must fail if there are marks already.
    must_be_new boolean := coalesce(current_setting('palisade.must_be_new', true) = 'on', false);
    callers_timeout text := current_setting('lock_timeout');
    home text;
    installed int;
    exposed text;
BEGIN
-- Two workers may run this file at the same time. The second one waits here.
PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));

SELECT relnamespace::regnamespace::text INTO home FROM pg_class
    WHERE relname = 'palisade_marks' AND pg_table_is_visible(oid) AND relnamespace <> pg_my_temp_schema();
IF home IS NULL OR (must_be_new AND home = quote_ident(current_schema())) THEN
    IF home IS NULL AND to_regproc(quote_ident(current_schema()) || '.palisade_raise') IS NOT NULL THEN
        RAISE EXCEPTION 'palisade: the table palisade_marks was lost; stop all writers, run DROP FUNCTION palisade_raise, %',
            'create the marks again, and set them to the tokens of the current holders' USING ERRCODE = 'PF410';
    END IF;
    CREATE TABLE palisade_marks (
        cluster text COLLATE "C" NOT NULL,
        lock text COLLATE "C" NOT NULL,
        slot bigint NOT NULL CHECK (slot >= 0),
        mark bigint NOT NULL CHECK (mark BETWEEN 1 AND 9007199254740991),
        -- The last transaction that called palisade_admit. The triggers below compare it with the current one.
        admitted xid8,
        PRIMARY KEY (cluster, lock, slot)
    );
    home := quote_ident(current_schema());
END IF;
-- The functions keep this path. With "$user" in it, or without pg_temp at its end, callers could see different marks.
PERFORM set_config('search_path', home || ', pg_temp', true);

IF to_regproc('palisade_version') IS NOT NULL THEN
    installed := palisade_version();
END IF;
IF installed > 3 THEN
    RAISE NOTICE 'palisade: the functions of the database have version %, which is newer than this file; they stay', installed;
    PERFORM set_config('search_path', callers_path, true);
    RETURN;
END IF;

-- Returns the version of these functions. The versions 1 and 2 don't have this function.
CREATE OR REPLACE FUNCTION palisade_version() RETURNS int LANGUAGE sql AS $$ SELECT 3 $$;

-- Ends the sessions whose open transaction has a lower token for this mark. Returns those that the owner of this function may not
-- end, so that the caller can try with its own rights. Only roles that may change the marks can use it.
CREATE OR REPLACE FUNCTION palisade_end_stale(marks regclass, high_key int, low_key int, token bigint) RETURNS SETOF int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    stale int;
BEGIN
    PERFORM FROM pg_class WHERE oid = marks AND relname = 'palisade_marks' AND has_any_column_privilege(caller, marks, 'UPDATE');
    IF NOT FOUND THEN
        RETURN;
    END IF;
    FOR stale IN
        SELECT pid FROM pg_locks
            WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND pid <> pg_backend_pid()
            GROUP BY pid
            HAVING bool_or(relation = marks AND mode = 'RowExclusiveLock')
                AND (max(objid::bigint) FILTER (WHERE objsubid = 2 AND classid = high_key::oid) << 31)
                    + max(objid::bigint) FILTER (WHERE objsubid = 2 AND classid = low_key::oid) < token
    LOOP
        BEGIN
            PERFORM pg_terminate_backend(stale);
        EXCEPTION WHEN insufficient_privilege THEN
            RETURN NEXT stale;
        END;
    END LOOP;
END
$$;

-- Makes sure that this transaction can't block a later holder forever.
CREATE OR REPLACE FUNCTION palisade_announce(high_key int, low_key int, token bigint) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    announced int[] := coalesce(nullif(current_setting('palisade.announced', true), ''), '{}');
    can_be_ended boolean := false;
BEGIN
    -- Other sessions can't see a token before its commit, but they can see advisory locks. So two shared ones carry its halves.
    -- The server's table of locks is small, so a transaction announces at most 16 marks.
    IF high_key = ANY (announced) OR cardinality(announced) < 16 THEN
        PERFORM pg_try_advisory_xact_lock_shared(high_key, (token >> 31)::int),
            pg_try_advisory_xact_lock_shared(low_key, (token & 2147483647)::int),
            set_config('palisade.announced', (array_remove(announced, high_key) || high_key)::text, true);
        -- These are the rules of pg_terminate_backend, for the owner of palisade_end_stale.
        SELECT owner.rolsuper OR (NOT own.rolsuper
                AND (pg_has_role(owner.oid, own.oid, 'USAGE') OR pg_has_role(owner.oid, 'pg_signal_backend', 'USAGE')))
            INTO can_be_ended FROM pg_roles AS owner, pg_roles AS own
            WHERE owner.oid = (SELECT proowner FROM pg_proc WHERE oid = 'palisade_end_stale'::regproc)
                AND own.rolname = session_user;
    END IF;
    -- A later holder with another role might have no way to end this session, so the server has to do it.
    IF NOT can_be_ended AND current_setting('idle_in_transaction_session_timeout') = '0' THEN
        PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
    END IF;
END
$$;

-- Fails if a crash could undo a commit of this transaction.
CREATE OR REPLACE FUNCTION palisade_check_settings() RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    unsafe text := CASE
        WHEN current_setting('synchronous_commit') = 'off' THEN 'synchronous_commit is off'
        WHEN current_setting('fsync') = 'off' AND current_setting('palisade.allow_fsync_off', true) IS DISTINCT FROM 'on'
            THEN 'fsync is off'
        WHEN (SELECT relpersistence FROM pg_class WHERE oid = 'palisade_marks'::regclass) <> 'p'
            THEN 'the table palisade_marks is UNLOGGED'
    END;
BEGIN
    IF unsafe IS NOT NULL THEN
        RAISE EXCEPTION 'palisade: %, so a crash could lose the high-water mark', unsafe USING ERRCODE = 'PF500';
    END IF;
END
$$;

-- Makes the commit of a changed mark wait for the disk and for the synchronous standbys. Otherwise a crash or a failover could undo
-- it. This trigger runs at the commit, so it also covers a setting that was changed after the check.
CREATE OR REPLACE FUNCTION palisade_commit_durably() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    RETURN NULL;
END
$$;

-- Raises the high-water mark of a new holder. While it waits for the row, it ends the sessions of earlier holders.
CREATE OR REPLACE FUNCTION palisade_take_over(
    of_cluster text, of_lock text, of_slot bigint, token bigint, high_key int, low_key int
) RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    callers_timeout text := current_setting('lock_timeout');
    patience interval := nullif(callers_timeout::interval, '0');
    began timestamptz := clock_timestamp();
    -- An earlier holder that is merely slow gets this time for its commit.
    wait interval := least('1 s', patience, nullif(current_setting('statement_timeout')::interval, '0') / 2);
    is_announced boolean := high_key = ANY (nullif(current_setting('palisade.announced', true), '')::int[]);
    rounds int := 0;
    known bigint;
    stale int;
BEGIN
    LOOP
        SELECT m.mark INTO known FROM palisade_marks AS m WHERE m.cluster = of_cluster AND m.lock = of_lock AND m.slot = of_slot;
        EXIT WHEN known >= token;
        BEGIN
            PERFORM set_config('lock_timeout', greatest(1, extract(epoch FROM wait) * 1000)::int::text, true);
            -- New shared locks on a row pass a writer that waits for it. The queue of this lock is fair, and palisade_share joins it.
            IF known IS NOT NULL AND is_announced THEN
                PERFORM pg_advisory_xact_lock((high_key::bigint << 31) + low_key);
            END IF;
            INSERT INTO palisade_marks AS m (cluster, lock, slot, mark) VALUES (of_cluster, of_lock, of_slot, token)
                ON CONFLICT (cluster, lock, slot) DO UPDATE SET mark = excluded.mark WHERE m.mark < excluded.mark;
            PERFORM set_config('lock_timeout', callers_timeout, true);
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            FOR stale IN SELECT palisade_end_stale('palisade_marks', high_key, low_key, token) LOOP
                BEGIN
                    PERFORM pg_terminate_backend(stale);
                EXCEPTION WHEN insufficient_privilege THEN
                    RAISE WARNING 'palisade: waiting for process %, which has a stale token; this role may not end it', stale;
                END;
            END LOOP;
            IF clock_timestamp() - began >= patience THEN
                RAISE;
            END IF;
        END;
        -- The first waits are short, because other connections of the earlier holder can get in between two of them. But PostgreSQL
        -- looks for a deadlock only in a wait that is longer than deadlock_timeout.
        rounds := rounds + 1;
        wait := CASE WHEN rounds <= 3 THEN '200 ms' ELSE current_setting('deadlock_timeout')::interval + '1 s' END;
        wait := least(wait, began + patience - clock_timestamp());
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION palisade_check_tokens(token bigint, floor bigint) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: % is not a token', token USING ERRCODE = 'PF400';
    END IF;
    IF floor NOT BETWEEN 0 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: the floor % is not a token', floor USING ERRCODE = 'PF400';
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION palisade_reject(lock text, slot bigint, token bigint, lowest bigint) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    RAISE EXCEPTION 'palisade: stale token % of % (slot %), the lowest accepted is %; stop working, then acquire the lock again',
        token, lock, slot, lowest
        USING ERRCODE = 'PF412', DETAIL = json_build_object('presented', token, 'mark', lowest)::text;
END
$$;

-- Raises the high-water mark, or fails if the token is below the mark or the floor. Use palisade_claim or palisade_admit instead.
CREATE OR REPLACE FUNCTION palisade_raise(
    of_cluster text, of_lock text, of_slot bigint, token bigint, floor bigint, writes boolean
) RETURNS bigint LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    hash bigint := hashtextextended(concat_ws('/', of_cluster, of_slot, of_lock), 0);
    high_key int := (hash >> 32) & 2147483647;
    low_key int := hash & 2147483647;
    known bigint;
BEGIN
    PERFORM palisade_check_tokens(token, floor), palisade_check_settings();
    SELECT m.mark INTO known FROM palisade_marks AS m WHERE m.cluster = of_cluster AND m.lock = of_lock AND m.slot = of_slot;
    IF token >= greatest(known, floor, 1) THEN
        PERFORM palisade_announce(high_key, low_key, token);
        IF known IS DISTINCT FROM token THEN
            PERFORM palisade_take_over(of_cluster, of_lock, of_slot, token, high_key, low_key);
        END IF;
        IF NOT writes AND palisade_has_claimed(of_cluster, of_lock, of_slot, token) THEN
            RETURN token;
        END IF;
        -- This statement compares the token while it has the lock of the row.
        INSERT INTO palisade_marks AS m (cluster, lock, slot, mark, admitted)
            VALUES (of_cluster, of_lock, of_slot, token, CASE WHEN writes THEN pg_current_xact_id() END)
            ON CONFLICT (cluster, lock, slot) DO UPDATE
                SET mark = excluded.mark, admitted = coalesce(excluded.admitted, m.admitted)
                WHERE m.mark <= excluded.mark;
        IF FOUND THEN
            RETURN token;
        END IF;
        SELECT m.mark INTO known FROM palisade_marks AS m WHERE m.cluster = of_cluster AND m.lock = of_lock AND m.slot = of_slot;
    END IF;
    PERFORM palisade_reject(of_lock, of_slot, token, greatest(known, floor));
END
$$;

-- Returns whether the token is the high-water mark. So a repeated claim doesn't wait for the holder's own shared transactions.
CREATE OR REPLACE FUNCTION palisade_has_claimed(of_cluster text, of_lock text, of_slot bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    known bigint;
BEGIN
    -- The first claim may have ended before a standby confirmed it.
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    BEGIN
        SELECT m.mark INTO known FROM palisade_marks AS m
            WHERE m.cluster = of_cluster AND m.lock = of_lock AND m.slot = of_slot FOR SHARE;
        -- The error releases the lock. Two transactions that kept it would deadlock in palisade_admit.
        RAISE SQLSTATE 'PF200';
    EXCEPTION WHEN SQLSTATE 'PF200' THEN
        RETURN known IS NOT DISTINCT FROM token;
    END;
END
$$;

-- Like palisade_share, but it needs no claim, and the transactions that call it for one mark run one after the other.
CREATE OR REPLACE FUNCTION palisade_admit(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql SET search_path FROM CURRENT AS
$$ SELECT palisade_raise(cluster, lock, slot, token, floor, true) $$;

-- Raises the high-water mark before a new holder reads. The transaction can't write to tables with the triggers below.
CREATE OR REPLACE FUNCTION palisade_claim(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql SET search_path FROM CURRENT AS
$$ SELECT palisade_raise(cluster, lock, slot, token, floor, false) $$;

-- Accepts or rejects the token of a transaction that writes, and returns it. The holder must have claimed. The lock on the mark is
-- shared, so it delays the next claim, but not the other transactions of this holder.
CREATE OR REPLACE FUNCTION palisade_share(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
#variable_conflict use_variable
DECLARE
    hash bigint := hashtextextended(concat_ws('/', cluster, slot, lock), 0);
    high_key int := (hash >> 32) & 2147483647;
    low_key int := hash & 2147483647;
    hold text := concat_ws(':', cluster, slot, token, encode(convert_to(lock, 'UTF8'), 'hex'));
    -- A rollback to a savepoint undoes this setting together with the locks.
    shared text := nullif(current_setting('palisade.shared', true), '');
    known bigint;
BEGIN
    IF (hold = ANY (string_to_array(shared, ','))) IS NOT TRUE THEN
        PERFORM palisade_check_tokens(token, floor);
        SELECT m.mark INTO known FROM palisade_marks AS m WHERE m.cluster = cluster AND m.lock = lock AND m.slot = slot;
        IF token < known THEN
            PERFORM palisade_reject(lock, slot, token, greatest(known, floor));
        END IF;
        -- The next holder finds this session by the next two statements, so they come before each wait.
        LOCK TABLE palisade_marks IN ROW EXCLUSIVE MODE;
        PERFORM palisade_announce(high_key, low_key, token);
        IF high_key = ANY (current_setting('palisade.announced')::int[]) THEN
            PERFORM pg_advisory_xact_lock_shared((high_key::bigint << 31) + low_key);
        END IF;
        PERFORM set_config('palisade.shared', concat_ws(',', shared, hold), true);
    END IF;
    -- Only this statement decides. With an old snapshot, it fails if the mark has changed.
    SELECT m.mark INTO known FROM palisade_marks AS m WHERE m.cluster = cluster AND m.lock = lock AND m.slot = slot FOR SHARE;
    IF token < greatest(known, floor) THEN
        PERFORM palisade_reject(lock, slot, token, greatest(known, floor));
    ELSIF token IS DISTINCT FROM known THEN
        RAISE EXCEPTION 'palisade: the token % of % (slot %) has not claimed in this database; call palisade_claim and commit first',
            token, lock, slot USING ERRCODE = 'PF428';
    END IF;
    RETURN token;
END
$$;

-- Parses a list of CLUSTER:SLOT:TOKEN:LOCK with commas. The lock is in hex, so that no name needs quotes in PGOPTIONS.
-- This function has no setting of its own, so that PostgreSQL can inline it.
CREATE OR REPLACE FUNCTION palisade_holds(holds text) RETURNS TABLE (cluster text, lock text, slot bigint, token bigint)
LANGUAGE sql STABLE AS $$
    SELECT split_part(hold, ':', 1), convert_from(decode(split_part(hold, ':', 4), 'hex'), 'UTF8'),
            split_part(hold, ':', 2)::bigint, split_part(hold, ':', 3)::bigint
        FROM unnest(string_to_array(holds, ',')) AS hold
$$;

-- Returns the token with which this transaction may write to a table, or NULL if it has none. Fails if the token is stale.
CREATE OR REPLACE FUNCTION palisade_token(of_cluster text, locks text[]) RETURNS bigint
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    accepted bigint;
    holds text;
BEGIN
    IF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        SELECT max(mark) INTO accepted FROM palisade_marks
            WHERE cluster = of_cluster AND lock = ANY (locks) AND admitted = pg_current_xact_id_if_assigned();
    END IF;
    -- NULL restores the value with which the connection started. Behind a pooler, a later SET could come from another client.
    FOREACH holds IN ARRAY ARRAY[current_setting('palisade.shared', true), set_config('palisade.hold', NULL, true)] LOOP
        IF accepted IS NULL AND holds <> '' THEN
            SELECT max(palisade_share(cluster, lock, slot, token)) INTO accepted FROM palisade_holds(holds)
                WHERE cluster = of_cluster AND lock = ANY (locks);
        END IF;
    END LOOP;
    RETURN accepted;
END
$$;

CREATE OR REPLACE FUNCTION palisade_refuse(target text, of_cluster text, locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    others text := (SELECT string_agg(DISTINCT lock || CASE WHEN cluster = of_cluster THEN '' ELSE ' of another cluster' END, ', ')
        FROM palisade_holds(set_config('palisade.hold', NULL, true)));
BEGIN
    RAISE EXCEPTION 'palisade: writing to % requires the lock %, but %', target, array_to_string(locks, ' or '),
        coalesce('this connection has the token of ' || others, 'this connection has no token; either the program runs without '
            || '`palisade lock --fence postgres`, or its driver ignores PGOPTIONS, or its URL has its own options, '
            || 'or a pooler drops them')
        USING ERRCODE = 'PF428', HINT = 'Pass $PGOPTIONS to the driver as the parameter "options", '
            || 'or call palisade_share or palisade_admit at the start of the transaction.';
END
$$;

-- Returns whether a rule of palisade_fence lets this session write without a token.
CREATE OR REPLACE FUNCTION palisade_is_exempt(rule jsonb) RETURNS boolean LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    -- The publisher has checked the writes that logical replication applies.
    IF current_setting('session_replication_role') = 'replica' THEN
        PERFORM FROM pg_stat_activity WHERE pid = pg_backend_pid() AND backend_type LIKE 'logical replication%';
        IF FOUND THEN
            RETURN true;
        END IF;
    END IF;
    IF rule->'roles' = '[]' OR EXISTS (SELECT FROM palisade_holds(set_config('palisade.hold', NULL, true))
            WHERE cluster = rule->>'cluster' AND rule->'locks' ? lock) THEN
        RETURN false;
    END IF;
    -- A role that no longer exists may have been renamed, so then nobody is exempt. The current user doesn't count, because a
    -- foreign key changes rows as the owner of their table. A superuser counts as a member of all roles, so only its name does.
    RETURN NOT EXISTS (
        SELECT FROM jsonb_array_elements_text(rule->'roles') AS named LEFT JOIN pg_roles AS job ON job.rolname = named,
                pg_roles AS own
            WHERE own.rolname IN (session_user, current_setting('role'))
                AND (job.oid IS NULL OR job.oid = own.oid OR (NOT own.rolsuper AND pg_has_role(own.oid, job.oid, 'USAGE'))));
END
$$;

-- Fails unless a rule of palisade_fence lets this transaction write.
CREATE OR REPLACE FUNCTION palisade_check_rule(target text, rule jsonb) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    locks text[] := ARRAY(SELECT jsonb_array_elements_text(rule->'locks'));
BEGIN
    IF palisade_is_exempt(rule) THEN
        RETURN;
    END IF;
    IF palisade_token(rule->>'cluster', locks) IS NULL THEN
        PERFORM palisade_refuse(target, rule->>'cluster', locks);
    END IF;
END
$$;

-- The trigger function of palisade_fence. Its argument is the rule: the cluster ID, the locks and the roles as JSON.
CREATE OR REPLACE FUNCTION palisade_guard() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    passed text := coalesce(current_setting('palisade.passed', true), '');
    key text := '/' || hashtextextended(TG_ARGV[0], 0) || '/';
BEGIN
    PERFORM palisade_check_rule(TG_TABLE_NAME, TG_ARGV[0]::jsonb);
    -- The condition of the row triggers looks for this key, so they cost no call for the rest of the transaction.
    IF strpos(passed, key) = 0 THEN
        PERFORM set_config('palisade.passed', passed || key, true);
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END
$$;

-- The trigger function of palisade_protect. Its arguments are the cluster ID and the locks, of which one is enough.
CREATE OR REPLACE FUNCTION palisade_require() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM FROM palisade_marks
        WHERE cluster = TG_ARGV[0] AND lock = ANY (TG_ARGV[1:]) AND admitted = pg_current_xact_id_if_assigned();
    IF NOT FOUND THEN
        PERFORM palisade_refuse(TG_TABLE_NAME, TG_ARGV[0], TG_ARGV[1:]) WHERE palisade_token(TG_ARGV[0], TG_ARGV[1:]) IS NULL;
    END IF;
    -- If a row trigger returns NULL, PostgreSQL skips the row without an error.
    IF TG_OP = 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END
$$;

-- Like palisade_require, but it also stores the token in each row that is written, in the column fencing_token (bigint). It rejects
-- a token that is lower than that of the row. So even if the high-water marks are lost, existing rows are protected.
--
--     CREATE TRIGGER stamped BEFORE INSERT OR UPDATE OR DELETE ON orders
--         FOR EACH ROW EXECUTE FUNCTION palisade_stamp('<cluster ID>', 'orders/shard-7');
CREATE OR REPLACE FUNCTION palisade_stamp() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    known bigint := palisade_token(TG_ARGV[0], TG_ARGV[1:]);
BEGIN
    IF known IS NULL THEN
        PERFORM palisade_refuse(TG_TABLE_NAME, TG_ARGV[0], TG_ARGV[1:]);
    END IF;
    IF TG_OP <> 'INSERT' AND OLD.fencing_token > known THEN
        RAISE EXCEPTION 'palisade: stale token %, the row has %; stop working, then acquire the lock again',
            known, OLD.fencing_token
            USING ERRCODE = 'PF412',
                DETAIL = json_build_object('presented', known, 'mark', OLD.fencing_token)::text;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN OLD;
    END IF;
    NEW.fencing_token := known;
    RETURN NEW;
END
$$;

-- Copies the triggers of a protected table to new partitions and child tables. PostgreSQL itself copies only row triggers, and only
-- to partitions. This runs with the rights of any role that changes a table, so it uses nothing but the system catalog.
CREATE OR REPLACE FUNCTION palisade_protect_children() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    changed oid[];
    missing record;
BEGIN
    IF current_setting('palisade.protecting', true) = 'on' THEN
        RETURN;
    END IF;
    PERFORM set_config('palisade.protecting', 'on', true);
    WITH RECURSIVE family(relation) AS (
        SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass
        UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = relation
    )
    SELECT array_agg(relation) INTO changed FROM family WHERE has_table_privilege(relation, 'TRIGGER');
    LOOP
        SELECT inhparent::regclass AS parent, inhrelid::regclass AS child, pg_get_triggerdef(t.oid) AS definition INTO missing
            FROM pg_inherits JOIN pg_trigger AS t ON tgrelid = inhparent JOIN pg_class AS c ON c.oid = inhrelid
            WHERE inhrelid = ANY (changed) AND (tgname = 'palisade_rows' OR (tgname = 'palisade_statements' AND c.relkind <> 'f'))
                AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = inhrelid AND tgname = t.tgname)
            LIMIT 1;
        EXIT WHEN NOT FOUND;
        EXECUTE overlay(missing.definition PLACING missing.child::text
            FROM strpos(missing.definition, ' ON ') + 4 FOR length(missing.parent::text));
    END LOOP;
    -- This also undoes DISABLE TRIGGER ALL, with which some programs load data.
    FOR missing IN
        SELECT tgrelid::regclass AS child, tgname FROM pg_trigger JOIN pg_proc AS p ON p.oid = tgfoid
            WHERE tgrelid = ANY (changed) AND proname = 'palisade_guard' AND tgenabled <> 'A'
    LOOP
        EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', missing.child, missing.tgname);
    END LOOP;
    PERFORM set_config('palisade.protecting', '', true);
END
$$;

-- Checks the tokens of the connection for a DDL statement. A token without a mark belongs to another database.
CREATE OR REPLACE FUNCTION palisade_check_connection(is_end boolean) RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    hold record;
BEGIN
    FOR hold IN
        SELECT * FROM palisade_holds(set_config('palisade.hold', NULL, true)) JOIN palisade_marks USING (cluster, lock, slot)
    LOOP
        -- At the start, this only reads, because DROP INDEX CONCURRENTLY fails in a transaction that has locked a row.
        IF hold.token < hold.mark THEN
            PERFORM palisade_reject(hold.lock, hold.slot, hold.token, hold.mark);
        ELSIF is_end THEN
            PERFORM palisade_share(hold.cluster, hold.lock, hold.slot, hold.token);
        END IF;
    END LOOP;
END
$$;

-- Rejects all DDL of a connection with a stale token. To alter or drop a table of palisade_fence, a session needs a token as for a
-- write. This runs for all roles, so it calls our other functions only in these cases.
CREATE OR REPLACE FUNCTION palisade_check_ddl() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    -- Anybody can name a function palisade_guard, so only the schemas of event triggers count.
    homes regnamespace[] := ARRAY(SELECT DISTINCT pronamespace FROM pg_event_trigger JOIN pg_proc AS p ON p.oid = evtfoid
        WHERE proname = 'palisade_check_ddl');
    home regnamespace;
    changed oid[];
    guarded jsonb;
    target record;
BEGIN
    IF current_setting('palisade.protecting', true) = 'on' THEN
        RETURN;
    END IF;
    IF TG_EVENT <> 'sql_drop' AND set_config('palisade.hold', NULL, true) <> '' THEN
        FOREACH home IN ARRAY homes LOOP
            IF has_schema_privilege(home, 'USAGE') THEN
                EXECUTE format('SELECT %s.palisade_check_connection($1)', home) USING TG_EVENT = 'ddl_command_end';
            END IF;
        END LOOP;
    END IF;
    IF TG_TAG NOT LIKE 'DROP %' AND TG_TAG NOT IN ('ALTER TABLE', 'ALTER FOREIGN TABLE', 'ALTER TYPE') THEN
        RETURN;
    END IF;
    -- The triggers of a dropped table are gone when PostgreSQL tells us about it. So the start of a statement saves their rules.
    IF TG_EVENT <> 'sql_drop' THEN
        SELECT jsonb_agg(rules) INTO guarded FROM (
            SELECT pronamespace AS home, tgargs AS rule, array_agg(tgrelid) AS tables FROM pg_trigger JOIN pg_proc AS p ON p.oid = tgfoid
                WHERE proname = 'palisade_guard' AND pronamespace = ANY (homes) AND tgname = 'palisade_rows' GROUP BY 1, 2
        ) AS rules;
    END IF;
    IF TG_EVENT = 'ddl_command_start' THEN
        PERFORM set_config('palisade.guarded', guarded::text, true);
        RETURN;
    ELSIF TG_EVENT = 'sql_drop' THEN
        guarded := nullif(current_setting('palisade.guarded', true), '');
        changed := ARRAY(SELECT objid FROM pg_event_trigger_dropped_objects() WHERE classid = 'pg_class'::regclass);
    ELSE
        WITH RECURSIVE family(relation) AS (
            SELECT coalesce(typed.oid, objid) FROM pg_event_trigger_ddl_commands()
                LEFT JOIN pg_type ON typrelid = objid LEFT JOIN pg_class AS typed ON typed.reloftype = pg_type.oid
            UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = relation
        )
        SELECT array_agg(relation) INTO changed FROM family;
    END IF;
    FOR target IN
        SELECT rules.home::regnamespace, convert_from(btrim(rule, '\x00'), getdatabaseencoding())::jsonb AS rule
            FROM jsonb_to_recordset(guarded) AS rules(home oid, rule bytea, tables oid[])
            WHERE tables && changed AND rules.home = ANY (homes)
    LOOP
        EXECUTE format('SELECT %s.palisade_check_rule($1, $2)', target.home) USING 'this table with ' || TG_TAG, target.rule;
    END LOOP;
END
$$;

-- Creates the event triggers that are missing, if this role may. Returns whether all exist.
CREATE OR REPLACE FUNCTION palisade_watch_ddl() RETURNS boolean LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    missing record;
BEGIN
    -- Event triggers with the same event run in the order of their names, and new children must get their triggers first.
    FOR missing IN
        SELECT name, event, function FROM (VALUES
                ('palisade_protect_children', 'ddl_command_end', 'palisade_protect_children'),
                ('palisade_start ' || current_schema(), 'ddl_command_start', 'palisade_check_ddl'),
                ('palisade_stop ' || current_schema(), 'ddl_command_end', 'palisade_check_ddl'),
                ('palisade_drop ' || current_schema(), 'sql_drop', 'palisade_check_ddl')
            ) AS needed(name, event, function)
            WHERE NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = needed.name::name AND evtenabled = 'A')
    LOOP
        -- The owners of these objects could run any code as each role that runs DDL, so each must be a superuser or this role.
        PERFORM FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user AND oid IN (
            SELECT proowner FROM pg_proc WHERE pronamespace = quote_ident(current_schema())::regnamespace AND proname LIKE 'palisade\_%'
            UNION SELECT relowner FROM pg_class WHERE oid = 'palisade_marks'::regclass);
        IF FOUND THEN
            RETURN false;
        END IF;
        IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = missing.name::name) THEN
            EXECUTE format('DROP EVENT TRIGGER %I', missing.name);
        END IF;
        EXECUTE format('CREATE EVENT TRIGGER %I ON %s %s EXECUTE FUNCTION %s()', missing.name, missing.event,
            CASE WHEN missing.function = 'palisade_protect_children' THEN
                'WHEN TAG IN (''CREATE TABLE'', ''ALTER TABLE'', ''CREATE FOREIGN TABLE'', ''ALTER FOREIGN TABLE'', ''CREATE SCHEMA'')'
            END, missing.function);
        EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', missing.name);
    END LOOP;
    RETURN true;
EXCEPTION WHEN insufficient_privilege THEN
    RETURN false;
END
$$;

-- Lists a table with its partitions and child tables. Children come first.
CREATE OR REPLACE FUNCTION palisade_family(target regclass) RETURNS SETOF regclass LANGUAGE sql STABLE SET search_path FROM CURRENT AS $$
    WITH RECURSIVE family(relation, depth) AS (
        SELECT target::oid, 0 UNION SELECT inhrelid, depth + 1 FROM pg_inherits JOIN family ON inhparent = relation
    )
    SELECT relation::regclass FROM family GROUP BY relation ORDER BY max(depth) DESC
$$;

-- Removes the protection of a table, and of its partitions and child tables. The marks stay.
CREATE OR REPLACE FUNCTION palisade_unprotect(target regclass) RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    existing record;
BEGIN
    -- The lock covers the partitions, so none can be added meanwhile.
    EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', target);
    PERFORM FROM pg_trigger WHERE tgrelid = target AND tgname = 'palisade_rows' AND tgparentid <> 0;
    IF FOUND THEN
        RAISE EXCEPTION 'palisade: % is a partition of a protected table; name that table instead', target USING ERRCODE = 'PF400';
    END IF;
    FOR existing IN
        SELECT relation, tgname FROM palisade_family(target) AS relation JOIN pg_trigger ON tgrelid = relation
            WHERE tgname IN ('palisade_rows', 'palisade_statements') AND tgparentid = 0
    LOOP
        EXECUTE format('DROP TRIGGER %I ON %s', existing.tgname, existing.relation);
    END LOOP;
END
$$;

-- Replaces the triggers of a table and its children. `call` is the trigger function with its arguments.
CREATE OR REPLACE FUNCTION palisade_add_triggers(target regclass, call text, row_condition text) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    member record;
BEGIN
    IF (SELECT relkind FROM pg_class WHERE oid = target) NOT IN ('r', 'p') THEN
        RAISE EXCEPTION 'palisade: % is not a table; for a view, protect the tables that it reads', target USING ERRCODE = 'PF400';
    END IF;
    PERFORM palisade_unprotect(target);
    FOR member IN
        SELECT relation, relkind, relation = target OR NOT relispartition AS needs_row_trigger
            FROM palisade_family(target) AS relation JOIN pg_class ON oid = relation
    LOOP
        -- A statement trigger fires only for the table that the statement names, and a row trigger misses TRUNCATE.
        IF member.relkind <> 'f' THEN
            EXECUTE format('CREATE TRIGGER palisade_statements BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
                FOR EACH STATEMENT EXECUTE FUNCTION %s', member.relation, call);
        END IF;
        IF member.needs_row_trigger THEN
            EXECUTE format('CREATE TRIGGER palisade_rows BEFORE INSERT OR UPDATE OR DELETE ON %s
                FOR EACH ROW %s EXECUTE FUNCTION %s', member.relation, 'WHEN (' || row_condition || ')', call);
        END IF;
    END LOOP;
    IF NOT palisade_watch_ddl() THEN
        RAISE NOTICE 'palisade: DDL is not fenced, because that needs an event trigger; to create one, run this as a superuser who %',
            'owns the functions. Otherwise protect the table again after you add a child table or a partition';
    END IF;
END
$$;

-- Makes a table refuse writes without a current token of one of the locks. The token comes from the connection, from palisade_share
-- or from palisade_admit. If there are roles, only they and their members need one. This covers partitions and child tables, ALTER
-- TABLE and DROP TABLE. A second call replaces the first one. `palisade fence protect` calls this function.
--
--     SELECT palisade_fence('orders', '<cluster ID>', ARRAY['orders/shard-7']);
CREATE OR REPLACE FUNCTION palisade_fence(target regclass, cluster text, locks text[], roles text[] DEFAULT '{}') RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    rule text := jsonb_build_object('cluster', cluster, 'locks', locks, 'roles', roles);
    unknown text := (SELECT min(named) FROM unnest(roles) AS named WHERE named NOT IN (SELECT rolname::text FROM pg_roles));
    added record;
BEGIN
    IF target IS NULL OR cluster IS NULL OR roles IS NULL OR coalesce(cardinality(array_remove(locks, NULL)), 0) = 0 THEN
        RAISE EXCEPTION 'palisade: palisade_fence needs a table, a cluster ID and a lock' USING ERRCODE = 'PF400';
    ELSIF unknown IS NOT NULL THEN
        RAISE EXCEPTION 'palisade: the role % does not exist', quote_ident(unknown) USING ERRCODE = 'PF400';
    END IF;
    PERFORM set_config('palisade.protecting', 'on', true);
    PERFORM palisade_add_triggers(target, format('palisade_guard(%L)', rule), format(
        $when$strpos(coalesce(current_setting('palisade.passed', true), ''), %L) = 0$when$, '/' || hashtextextended(rule, 0) || '/'));
    -- Otherwise session_replication_role = replica would turn the triggers off.
    FOR added IN
        SELECT relation, tgname FROM palisade_family(target) AS relation JOIN pg_trigger ON tgrelid = relation
            WHERE tgfoid = 'palisade_guard'::regproc
    LOOP
        EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', added.relation, added.tgname);
    END LOOP;
    -- The owner needs these rights too, because a foreign key changes rows in its name.
    FOR added IN
        SELECT oid, rolname FROM pg_roles
            WHERE rolname = ANY (roles) OR oid IN (SELECT relowner FROM pg_class WHERE oid IN (SELECT palisade_family(target)))
    LOOP
        IF NOT has_schema_privilege(added.oid, current_schema(), 'USAGE') THEN
            EXECUTE format('GRANT USAGE ON SCHEMA %I TO %I', current_schema(), added.rolname);
        END IF;
        IF NOT has_table_privilege(added.oid, 'palisade_marks', 'UPDATE') THEN
            EXECUTE format('GRANT SELECT, INSERT, UPDATE ON palisade_marks TO %I', added.rolname);
        END IF;
    END LOOP;
    PERFORM set_config('palisade.protecting', '', true);
END
$$;

-- Like palisade_fence for all roles. But a session without a token may alter and drop the table, and may write to it with
-- session_replication_role = replica.
--
--     SELECT palisade_protect('orders', '<cluster ID>', 'orders/shard-7');
CREATE OR REPLACE FUNCTION palisade_protect(target regclass, cluster text, VARIADIC locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    arguments text := (SELECT string_agg(quote_literal(word), ', ') FROM unnest(cluster || locks) AS word);
BEGIN
    IF target IS NULL OR cluster IS NULL OR coalesce(cardinality(array_remove(locks, NULL)), 0) = 0 THEN
        RAISE EXCEPTION 'palisade: palisade_protect needs a table, a cluster ID and a lock' USING ERRCODE = 'PF400';
    END IF;
    PERFORM palisade_add_triggers(target, format('palisade_require(%s)', arguments), NULL);
END
$$;

IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'palisade_marks'::regclass AND tgname = 'palisade_durable') THEN
    -- This waits for open transactions, and new ones wait behind it. So a frozen holder must not block it for long.
    PERFORM set_config('lock_timeout', '5s', true);
    CREATE CONSTRAINT TRIGGER palisade_durable AFTER INSERT OR UPDATE ON palisade_marks DEFERRABLE INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION palisade_commit_durably();
    ALTER TABLE palisade_marks ENABLE ALWAYS TRIGGER palisade_durable;
    PERFORM set_config('lock_timeout', callers_timeout, true);
END IF;

-- Roles that could call palisade_raise before an upgrade need its helpers. These do nothing without rights on the marks.
GRANT EXECUTE ON FUNCTION palisade_end_stale, palisade_announce, palisade_check_settings, palisade_take_over, palisade_version,
    palisade_check_tokens, palisade_reject, palisade_has_claimed, palisade_share, palisade_holds, palisade_token, palisade_refuse,
    palisade_is_exempt, palisade_check_rule, palisade_check_connection, palisade_family, palisade_unprotect, palisade_add_triggers,
    palisade_watch_ddl TO PUBLIC;

IF EXISTS (SELECT FROM pg_trigger WHERE tgfoid IN ('palisade_require'::regproc, 'palisade_guard'::regproc)) THEN
    PERFORM palisade_watch_ddl();
END IF;

SELECT string_agg(DISTINCT tgrelid::regclass::text, ', ') INTO exposed FROM pg_trigger AS t
    WHERE tgfoid = 'palisade_require'::regproc AND EXISTS (
        SELECT FROM pg_inherits WHERE t.tgrelid IN (inhrelid, inhparent)
            AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = inhrelid AND tgname = 'palisade_rows'));
IF exposed IS NOT NULL THEN
    RAISE WARNING 'palisade: writes through a parent or a partition can bypass the triggers of %; call palisade_protect', exposed;
END IF;

PERFORM set_config('search_path', callers_path, true), set_config('palisade.must_be_new', '', true);
END
$install$;
