-- Fencing for PostgreSQL 13 or newer, from any programming language.
--
-- Check the token at the start of each transaction that writes:
--
--     BEGIN;
--     SELECT palisade_admit('<cluster ID>', 'orders/shard-7', 0, <token>);
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the function fails with SQLSTATE PF412, and DETAIL contains both tokens as JSON. Then roll back, stop
-- working and acquire the lock again.
--
-- A new holder claims before it reads. To claim, run SELECT palisade_claim(...) in a separate transaction, and commit it.
--
-- The row of the high-water mark stays locked until the commit, so another holder waits for you. If its token is higher, it ends
-- your session after 1 s. With REPEATABLE READ and SERIALIZABLE, a transaction that has waited can fail with SQLSTATE 40001.
-- Repeat it: if its token is stale now, it gets PF412.
--
-- Run this file when you start to fence a database. Run it again after an upgrade of Palisade: it then replaces the functions, and
-- keeps the marks. The file is one statement, so writers see either all old functions or all new ones.
DO $install$
DECLARE
    callers_path text := current_setting('search_path');
    -- The libraries set this in `create`, which must fail if there are marks already.
    must_be_new boolean := coalesce(current_setting('palisade.must_be_new', true) = 'on', false);
    home text;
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
    stale int;
BEGIN
    LOOP
        BEGIN
            PERFORM set_config('lock_timeout', greatest(1, extract(epoch FROM wait) * 1000)::int::text, true);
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
        -- PostgreSQL looks for a deadlock only in a wait that is longer than deadlock_timeout.
        wait := least(current_setting('deadlock_timeout')::interval + '1 s', began + patience - clock_timestamp());
    END LOOP;
END
$$;

-- Raises the high-water mark, or fails if the token is below the mark or the floor. Use the two functions below instead.
CREATE OR REPLACE FUNCTION palisade_raise(
    of_cluster text, of_lock text, of_slot bigint, token bigint, floor bigint, writes boolean
) RETURNS bigint LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    hash bigint := hashtextextended(concat_ws('/', of_cluster, of_slot, of_lock), 0);
    high_key int := (hash >> 32) & 2147483647;
    low_key int := hash & 2147483647;
    known bigint;
BEGIN
    IF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: % is not a token', token USING ERRCODE = 'PF400';
    END IF;
    IF floor NOT BETWEEN 0 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: the floor % is not a token', floor USING ERRCODE = 'PF400';
    END IF;
    PERFORM palisade_check_settings();
    SELECT m.mark INTO known FROM palisade_marks AS m WHERE m.cluster = of_cluster AND m.lock = of_lock AND m.slot = of_slot;
    IF token >= greatest(known, floor, 1) THEN
        PERFORM palisade_announce(high_key, low_key, token);
        IF known IS DISTINCT FROM token THEN
            PERFORM palisade_take_over(of_cluster, of_lock, of_slot, token, high_key, low_key);
        END IF;
        -- Only this statement decides. It compares the token while it has the lock of the row.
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
    known := greatest(known, floor);
    RAISE EXCEPTION 'palisade: stale token % of % (slot %), the lowest accepted is %; stop working, then acquire the lock again',
        token, of_lock, of_slot, known
        USING ERRCODE = 'PF412', DETAIL = json_build_object('presented', token, 'mark', known)::text;
END
$$;

-- Accepts or rejects the token of a transaction that writes. Returns the new high-water mark.
CREATE OR REPLACE FUNCTION palisade_admit(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql SET search_path FROM CURRENT AS
$$ SELECT palisade_raise(cluster, lock, slot, token, floor, true) $$;

-- Raises the high-water mark before a new holder reads. The transaction can't write to tables with the triggers below.
CREATE OR REPLACE FUNCTION palisade_claim(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql SET search_path FROM CURRENT AS
$$ SELECT palisade_raise(cluster, lock, slot, token, floor, false) $$;

-- A trigger function that rejects a write, unless the transaction has called palisade_admit before. Its arguments are the cluster
-- ID and the locks, of which one is enough. palisade_protect creates the triggers.
CREATE OR REPLACE FUNCTION palisade_require() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM FROM palisade_marks
        WHERE cluster = TG_ARGV[0] AND lock = ANY (TG_ARGV[1:]) AND admitted = pg_current_xact_id_if_assigned();
    IF NOT FOUND THEN
        RAISE EXCEPTION 'palisade: writing to % requires the lock %', TG_TABLE_NAME, array_to_string(TG_ARGV[1:], ' or ')
            USING ERRCODE = 'PF428', HINT = 'Call palisade_admit at the start of the transaction.';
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
    known bigint;
BEGIN
    SELECT max(mark) INTO known FROM palisade_marks
        WHERE cluster = TG_ARGV[0] AND lock = ANY (TG_ARGV[1:]) AND admitted = pg_current_xact_id_if_assigned();
    IF known IS NULL THEN
        RAISE EXCEPTION 'palisade: writing to % requires the lock %', TG_TABLE_NAME, array_to_string(TG_ARGV[1:], ' or ')
            USING ERRCODE = 'PF428', HINT = 'Call palisade_admit at the start of the transaction.';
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

-- Copies the triggers of palisade_protect to new partitions and child tables. PostgreSQL itself copies only row triggers, and only
-- to partitions. This runs with the rights of any role that changes a table, so it uses nothing but the system catalog.
CREATE OR REPLACE FUNCTION palisade_protect_children() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    missing record;
BEGIN
    LOOP
        WITH RECURSIVE changed(relation) AS (
            SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass
            UNION SELECT inhrelid FROM pg_inherits JOIN changed ON inhparent = relation
        )
        SELECT inhparent::regclass AS parent, inhrelid::regclass AS child, pg_get_triggerdef(t.oid) AS definition INTO missing
            FROM changed JOIN pg_inherits ON inhrelid = relation JOIN pg_trigger AS t ON tgrelid = inhparent
                JOIN pg_class AS c ON c.oid = inhrelid
            WHERE tgname IN ('palisade_rows', 'palisade_statements') AND c.relkind IN ('r', 'p')
                AND has_table_privilege(inhrelid, 'TRIGGER')
                AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = inhrelid AND tgname = t.tgname)
            LIMIT 1;
        EXIT WHEN NOT FOUND;
        EXECUTE overlay(missing.definition PLACING missing.child::text
            FROM strpos(missing.definition, ' ON ') + 4 FOR length(missing.parent::text));
    END LOOP;
END
$$;

-- Makes a table reject writes of transactions that haven't called palisade_admit for one of the locks. So no program can forget the
-- check. This covers its partitions and child tables. A second call replaces the triggers of the first one.
--
--     SELECT palisade_protect('orders', '<cluster ID>', 'orders/shard-7');
CREATE OR REPLACE FUNCTION palisade_protect(target regclass, cluster text, VARIADIC locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    arguments text := (SELECT string_agg(quote_literal(word), ', ') FROM unnest(cluster || locks) AS word);
    member record;
    has_children boolean := false;
BEGIN
    IF target IS NULL OR cluster IS NULL OR coalesce(cardinality(array_remove(locks, NULL)), 0) = 0 THEN
        RAISE EXCEPTION 'palisade: palisade_protect needs a table, a cluster ID and a lock' USING ERRCODE = 'PF400';
    END IF;
    -- The lock covers the partitions, so none can be added meanwhile.
    EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', target);
    -- Children come first. A parent's row trigger replaces those of its partitions, which must be gone by then.
    FOR member IN
        WITH RECURSIVE family(relation, depth) AS (
            SELECT target::oid, 0 UNION SELECT inhrelid, depth + 1 FROM pg_inherits JOIN family ON inhparent = relation
        )
        SELECT relation::regclass, relkind, relation = target OR NOT relispartition AS needs_row_trigger
            FROM family JOIN pg_class ON oid = relation ORDER BY depth DESC
    LOOP
        has_children := has_children OR member.relkind = 'p' OR member.relation <> target;
        PERFORM FROM pg_trigger WHERE tgrelid = member.relation AND tgname = 'palisade_rows' AND tgparentid = 0;
        IF FOUND THEN
            EXECUTE format('DROP TRIGGER palisade_rows ON %s', member.relation);
        END IF;
        PERFORM FROM pg_trigger WHERE tgrelid = member.relation AND tgname = 'palisade_statements';
        IF FOUND THEN
            EXECUTE format('DROP TRIGGER palisade_statements ON %s', member.relation);
        END IF;
        -- A statement trigger fires only for the table that the statement names, and a row trigger misses TRUNCATE.
        IF member.relkind <> 'f' THEN
            EXECUTE format('CREATE TRIGGER palisade_statements BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
                FOR EACH STATEMENT EXECUTE FUNCTION palisade_require(%s)', member.relation, arguments);
        END IF;
        IF member.needs_row_trigger THEN
            EXECUTE format('CREATE TRIGGER palisade_rows BEFORE INSERT OR UPDATE OR DELETE ON %s
                FOR EACH ROW EXECUTE FUNCTION palisade_require(%s)', member.relation, arguments);
        END IF;
    END LOOP;
    IF NOT has_children OR EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'palisade_protect_children') THEN
        RETURN;
    END IF;
    -- The owner of the function of an event trigger could run any code as a superuser, so it must be one.
    IF (SELECT bool_and(rolsuper) FROM pg_roles WHERE rolname = current_user
            OR oid = (SELECT proowner FROM pg_proc WHERE oid = 'palisade_protect_children'::regproc)) THEN
        CREATE EVENT TRIGGER palisade_protect_children ON ddl_command_end WHEN TAG IN ('CREATE TABLE', 'ALTER TABLE')
            EXECUTE FUNCTION palisade_protect_children();
    ELSE
        RAISE NOTICE 'palisade: call palisade_protect again after you add a child table, or a partition that programs may truncate';
    END IF;
END
$$;

-- Roles that could call palisade_raise before an upgrade need its helpers. These do nothing without rights on the marks.
GRANT EXECUTE ON FUNCTION palisade_end_stale, palisade_announce, palisade_check_settings, palisade_take_over TO PUBLIC;

SELECT string_agg(DISTINCT tgrelid::regclass::text, ', ') INTO exposed FROM pg_trigger AS t
    WHERE tgfoid = 'palisade_require'::regproc
        AND EXISTS (SELECT FROM pg_inherits WHERE t.tgrelid IN (inhrelid, inhparent))
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.tgrelid AND tgname = 'palisade_rows');
IF exposed IS NOT NULL THEN
    RAISE WARNING 'palisade: writes through a parent or a partition can bypass the triggers of %; call palisade_protect', exposed;
END IF;

PERFORM set_config('search_path', callers_path, true), set_config('palisade.must_be_new', '', true);
END
$install$;
