-- ## Raises a mark

-- Raises the high-water mark before a new holder reads. The transaction can't write to protected tables.
CREATE OR REPLACE FUNCTION @home@.palisade_claim(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql AS $$ SELECT @home@.palisade_raise(cluster, lock, slot, token, floor, false) $$;

-- Like palisade_share, but it needs no claim, and the transactions that call it for one mark run one after the other.
CREATE OR REPLACE FUNCTION @home@.palisade_admit(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql AS $$ SELECT @home@.palisade_raise(cluster, lock, slot, token, floor, true) $$;

-- Raises the high-water mark with the caller's rights, or fails if the token is below the mark or the floor.
CREATE OR REPLACE FUNCTION @home@.palisade_raise(
    of_cluster text, of_lock text, of_slot bigint, token bigint, floor bigint, writes boolean
) RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    known bigint := @home@.palisade_mark(of_cluster, of_lock, of_slot);
    key bigint := @home@.palisade_key(of_cluster, of_lock, of_slot);
BEGIN
    PERFORM @home@.palisade_check_tokens(token, floor);
    -- A server for tests often has no durable commits.
    PERFORM @home@.palisade_check_settings() WHERE @home@.palisade_is_private(of_cluster) IS NOT TRUE;
    IF known = token AND @home@.palisade_is_closed(key, token) THEN
        known := token + 1;
    ELSIF token >= greatest(known, floor, 1) THEN
        PERFORM @home@.palisade_limit_idle_time(of_lock, @home@.palisade_show_token(key, token));
        IF known IS DISTINCT FROM token THEN
            PERFORM @home@.palisade_begin_grace(token);
            PERFORM @home@.palisade_insist(of_cluster, of_lock, of_slot, token, true);
        END IF;
        -- A claim with an old snapshot is right as long as its transaction does nothing else.
        IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
            IF known < token AND (current_setting('palisade.behind', true) <> '') IS NOT TRUE
                AND @home@.palisade_may_miss_writes(key, known) THEN
                PERFORM set_config('palisade.behind', ARRAY[key, known, @home@.palisade_count_scans()]::text, true);
            END IF;
            -- After SET CONSTRAINTS ALL IMMEDIATE, nothing would check the claim at its commit.
            PERFORM @home@.palisade_check_snapshot() WHERE writes OR current_setting('palisade.is_immediate', true) = 'on';
        END IF;
        IF NOT writes AND @home@.palisade_has_claimed(of_cluster, of_lock, of_slot, token) THEN
            RETURN token;
        ELSIF @home@.palisade_write_mark(of_cluster, of_lock, of_slot, token, writes) THEN
            PERFORM @home@.palisade_remember(of_cluster, of_lock, of_slot, token) WHERE writes;
            RETURN token;
        END IF;
        known := @home@.palisade_mark(of_cluster, of_lock, of_slot);
    END IF;
    PERFORM @home@.palisade_reject(of_lock, of_slot, token, greatest(known, floor));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_mark(of_cluster text, of_lock text, of_slot bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT mark FROM @home@.palisade_marks WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot);
END
$$;

-- Compares the token while it has the lock of the row. Returns whether it has written the row.
CREATE OR REPLACE FUNCTION @home@.palisade_write_mark(cluster text, lock text, slot bigint, token bigint, admits boolean)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    written bigint;
BEGIN
    EXECUTE format('INSERT INTO %s AS m (cluster, lock, slot, mark, admitted) VALUES ($1, $2, $3, $4, $5)
            ON CONFLICT (cluster, lock, slot) DO UPDATE SET mark = $4, admitted = coalesce($5, m.admitted)
            WHERE m.mark < $4 OR (m.mark = $4 AND $5 IS NOT NULL) RETURNING mark', @home@.palisade_require_claimer(current_user))
        INTO written USING cluster, lock, slot, token, CASE WHEN admits THEN pg_current_xact_id() END;
    RETURN written IS NOT NULL;
END
$$;

-- Returns whether the token is the high-water mark. So a repeated claim doesn't wait for the holder's own shared transactions.
CREATE OR REPLACE FUNCTION @home@.palisade_has_claimed(of_cluster text, of_lock text, of_slot bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    known bigint;
BEGIN
    -- The first claim may have ended before a standby confirmed it.
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    BEGIN
        SELECT mark INTO known FROM @home@.palisade_marks WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot FOR SHARE;
        -- The error releases the lock. Two transactions that kept it would deadlock in palisade_admit.
        RAISE SQLSTATE 'PF200';
    EXCEPTION WHEN SQLSTATE 'PF200' THEN
        RETURN known IS NOT DISTINCT FROM token;
    END;
END
$$;

-- Makes each change of a mark wait for the transactions that have checked it. An INSERT waits here before ON CONFLICT locks the row.
CREATE OR REPLACE FUNCTION @home@.palisade_lock_change() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target record := coalesce(OLD, NEW);
    locked int := coalesce(nullif(current_setting('palisade.locked', true), ''), '0');
    is_change boolean := CASE TG_OP
        WHEN 'INSERT' THEN NEW.mark > @home@.palisade_mark(NEW.cluster, NEW.lock, NEW.slot)
        ELSE (OLD.cluster, OLD.lock, OLD.slot, OLD.mark) IS DISTINCT FROM (NEW.cluster, NEW.lock, NEW.slot, NEW.mark) END;
BEGIN
    IF is_change AND locked <= 1000 THEN
        -- More locks might not fit into the server's table of locks. Each check reads the marks, so one lock on them covers the rest.
        IF locked = 1000 THEN
            EXECUTE format('LOCK TABLE %s', @home@.palisade_require_claimer(current_user));
        ELSIF NOT pg_try_advisory_xact_lock(@home@.palisade_key(target.cluster, target.lock, target.slot)) THEN
            PERFORM @home@.palisade_insist(target.cluster, target.lock, target.slot, NEW.mark, false);
        END IF;
        PERFORM set_config('palisade.locked', (locked + 1)::text, true) WHERE TG_OP <> 'INSERT';
        IF TG_OP = 'DELETE' THEN
            PERFORM @home@.palisade_reopen(@home@.palisade_key(OLD.cluster, OLD.lock, OLD.slot), OLD.mark);
        END IF;
    END IF;
    RETURN coalesce(NEW, OLD);
END
$$;

-- Makes the commit of a changed mark wait for the disk and for the synchronous standbys. Otherwise a crash or a failover could undo
-- it. This trigger runs at the commit, so it also covers a setting that was changed after the check. It also refuses a claim whose
-- transaction has then read a user's table with a snapshot that is too old.
CREATE OR REPLACE FUNCTION @home@.palisade_commit_durably() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    IF current_setting('palisade.behind', true) <> '' THEN
        -- Only the text of the query shows that this trigger runs before the commit.
        PERFORM @home@.palisade_check_snapshot() WHERE current_query() ~* 'SET[[:space:]]+CONSTRAINTS'
            OR (@home@.palisade_count_scans() = (current_setting('palisade.behind')::bigint[])[3]) IS NOT TRUE;
    END IF;
    -- Before the commit, another of the transaction's locks could still make it fail.
    IF NEW.mark <> OLD.mark THEN
        PERFORM @home@.palisade_reopen(@home@.palisade_key(OLD.cluster, OLD.lock, OLD.slot), OLD.mark),
            set_config('palisade.is_immediate', 'on', true);
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_allows_fsync_off() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT current_setting('palisade.allow_fsync_off', true) IS NOT DISTINCT FROM 'on'
        OR EXISTS (SELECT FROM @home@.palisade_rules WHERE allows_fsync_off)
$$;

-- Fails if a crash could undo a commit of this transaction, or if a change of a mark wouldn't wait for earlier holders.
CREATE OR REPLACE FUNCTION @home@.palisade_check_settings() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    persistence "char" := (
        SELECT relpersistence FROM pg_class AS c JOIN pg_trigger ON tgrelid = c.oid
            WHERE relname = 'palisade_marks' AND tgfoid = '@home@.palisade_lock_change()'::regprocedure
                AND (tgenabled = 'A' OR (tgenabled = 'O' AND current_setting('session_replication_role') <> 'replica'))
            ORDER BY c.oid LIMIT 1);
    unsafe text := CASE
        WHEN current_setting('synchronous_commit') = 'off' THEN 'synchronous_commit is off'
        WHEN current_setting('fsync') = 'off' AND NOT @home@.palisade_allows_fsync_off() THEN 'fsync is off'
        WHEN persistence <> 'p' THEN 'the table palisade_marks is UNLOGGED'
    END;
BEGIN
    IF unsafe IS NOT NULL THEN
        RAISE EXCEPTION 'palisade: %, so a crash could lose the high-water mark', unsafe USING ERRCODE = 'PF500';
    ELSIF persistence IS NULL THEN
        RAISE EXCEPTION 'palisade: the triggers of palisade_marks are missing or disabled; run `palisade fence protect`'
            USING ERRCODE = 'PF500';
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_tokens(token bigint, floor bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: % is not a token', token USING ERRCODE = 'PF400';
    END IF;
    IF floor NOT BETWEEN 0 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: the floor % is not a token', floor USING ERRCODE = 'PF400';
    END IF;
END
$$;
