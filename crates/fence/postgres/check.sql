-- ## Checks the tokens of a transaction
--
-- A hold is written as CLUSTER:SLOT:TOKEN:LOCK. The lock is in hex, so that no name needs quotes in PGOPTIONS. The setting
-- palisade.hold lists those of the connection, and palisade.shared those that the transaction has checked itself.
--
-- PL/pgSQL prepares each expression again in each transaction, so a check has as few as possible. Functions without a search
-- path of their own use that of the function which calls them. But the first call of a session fixes the types of their variables,
-- so these must be qualified.

-- Returns the lowest accepted token. If it equals the token, it stays so until the end of this transaction.
CREATE OR REPLACE FUNCTION @home@.palisade_hold_mark(of_cluster text, of_lock text, of_slot bigint, token bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    key bigint := @home@.palisade_key(of_cluster, of_lock, of_slot);
    -- The queue of this lock is fair, so busy stale writers can't delay a claim.
    is_locked boolean := @home@.palisade_show_token(key, token) AND pg_advisory_xact_lock_shared(key) IS NOT NULL;
    known bigint;
    trace pg_catalog.text;
BEGIN
    SELECT mark INTO known FROM @home@.palisade_marks WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot;
    IF NOT (is_locked AND @home@.palisade_is_superuser(current_user)) THEN
        PERFORM @home@.palisade_limit_idle_time(of_lock, is_locked) WHERE known = token;
    END IF;
    -- In READ COMMITTED, the read has seen each change before the lock. With an older snapshot, FOR SHARE fails after a change.
    IF is_locked AND current_setting('transaction_isolation') = 'read committed' THEN
        IF pg_sequence_last_value(@home@.palisade_sharers('by_token', key)) >= token THEN
            RETURN known;
        END IF;
        trace := 'by_token';
    ELSE
        IF known = token THEN
            SELECT mark INTO known FROM @home@.palisade_marks
                WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot FOR SHARE;
        END IF;
        IF current_setting('palisade.behind', true) <> '' THEN
            PERFORM @home@.palisade_check_snapshot();
        ELSIF pg_sequence_last_value(@home@.palisade_sharers('by_id', key)) >= txid_current_if_assigned() THEN
            RETURN known;
        END IF;
        trace := 'by_id';
    END IF;
    IF known = token AND current_setting('transaction_read_only') = 'off' THEN
        RETURN CASE WHEN @home@.palisade_note_sharer(trace, key, token) THEN known ELSE token + 1 END;
    END IF;
    RETURN known;
END
$$;

-- Accepts or rejects the token of a transaction that writes, and returns it. The holder must have claimed. The lock on the mark is
-- shared, so it delays the next claim, but not the other transactions of this holder.
CREATE OR REPLACE FUNCTION @home@.palisade_share(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    known bigint := CASE WHEN token BETWEEN 1 AND 9007199254740991 THEN @home@.palisade_hold_mark(cluster, lock, slot, token) END;
BEGIN
    IF token = known AND (floor IS NULL OR floor BETWEEN 0 AND token) THEN
        RETURN @home@.palisade_remember(cluster, lock, slot, token);
    END IF;
    PERFORM @home@.palisade_check_tokens(token, floor);
    IF token < greatest(known, floor) THEN
        PERFORM @home@.palisade_reject(lock, slot, token, greatest(known, floor));
    END IF;
    RAISE EXCEPTION 'palisade: the token % of % (slot %) has not claimed in this database; call palisade_claim and commit first',
        token, lock, slot USING ERRCODE = 'PF428', HINT = 'With `palisade lock`, name each further database with --fence-also.';
END
$$;

-- Notes a checked token with the schema of its marks, and returns it. A rollback to a savepoint undoes this together with the locks.
CREATE OR REPLACE FUNCTION @home@.palisade_remember(cluster text, lock text, slot bigint, token bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    hold pg_catalog.text := concat_ws(':', cluster, slot, token, encode(convert_to(lock, 'UTF8'), 'hex'), '@home@');
    shared pg_catalog.text := nullif(current_setting('palisade.shared', true), '');
BEGIN
    IF (strpos(shared, hold) > 0) IS NOT TRUE THEN
        shared := set_config('palisade.shared', concat_ws(',', shared, hold), true);
    END IF;
    RETURN token;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_holds(holds text) RETURNS TABLE (cluster text, lock text, slot bigint, token bigint)
LANGUAGE sql STABLE AS $$
    SELECT split_part(hold, ':', 1), convert_from(decode(split_part(hold, ':', 4), 'hex'), 'UTF8'),
            split_part(hold, ':', 2)::bigint, split_part(hold, ':', 3)::bigint
        FROM unnest(string_to_array(holds, ',')) AS hold
$$;

-- Returns whether a JSON array has the lock, or a pattern for it.
CREATE OR REPLACE FUNCTION @home@.palisade_covers(locks jsonb, lock text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    prefix pg_catalog.text := '';
    part pg_catalog.text;
BEGIN
    FOREACH part IN ARRAY string_to_array(lock, '/') LOOP
        IF jsonb_exists(locks, prefix || '*') THEN
            RETURN true;
        END IF;
        prefix := prefix || part || '/';
    END LOOP;
    RETURN jsonb_exists(locks, lock);
END
$$;

-- Returns the token with which this transaction may write under a rule, or NULL. Fails if any token of the connection is stale,
-- whatever the rule says.
CREATE OR REPLACE FUNCTION @home@.palisade_token_for(rule jsonb) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    hold text;
    parts text[];
    lock text;
    token bigint;
    known bigint;
    accepted bigint;
BEGIN
    -- NULL restores the value with which the connection started. Behind a pooler, a later SET could come from another client.
    FOREACH hold IN ARRAY string_to_array(set_config('palisade.hold', NULL, true), ',') LOOP
        parts := string_to_array(hold, ':');
        lock := convert_from(decode(parts[4], 'hex'), 'UTF8');
        token := parts[3];
        known := @home@.palisade_hold_mark(parts[1], lock, parts[2]::bigint, token);
        IF token < known THEN
            PERFORM @home@.palisade_reject_connection(parts[1], lock, parts[2]::bigint, token, known);
        ELSIF parts[1] = rule->>'cluster' AND (jsonb_exists(rule->'locks', lock) OR @home@.palisade_covers(rule->'locks', lock)) THEN
            IF token IS DISTINCT FROM known THEN
                PERFORM @home@.palisade_share(parts[1], lock, parts[2]::bigint, token, NULL::bigint);
            END IF;
            accepted := greatest(accepted, token);
        END IF;
    END LOOP;
    RETURN coalesce(accepted, @home@.palisade_own_token(rule));
END
$$;

-- Returns the highest token for a rule that this transaction has given to palisade_share or palisade_admit, or NULL.
CREATE OR REPLACE FUNCTION @home@.palisade_own_token(rule jsonb) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    hold pg_catalog.text;
    parts pg_catalog.text[];
    name pg_catalog.text;
    accepted bigint;
BEGIN
    FOREACH hold IN ARRAY string_to_array(coalesce(current_setting('palisade.shared', true), ''), ',') LOOP
        parts := string_to_array(hold, ':');
        name := convert_from(decode(parts[4], 'hex'), 'UTF8');
        IF parts[1] = rule->>'cluster' AND (jsonb_exists(rule->'locks', name) OR @home@.palisade_covers(rule->'locks', name)) THEN
            IF parts[5] IS DISTINCT FROM '@home@' THEN
                PERFORM @home@.palisade_share(parts[1], name, parts[2]::bigint, parts[3]::bigint, NULL::bigint);
            END IF;
            accepted := greatest(accepted, parts[3]::bigint);
        END IF;
    END LOOP;
    -- The palisade_admit of earlier versions leaves only this trace.
    IF accepted IS NULL AND pg_current_xact_id_if_assigned() IS NOT NULL THEN
        SELECT max(mark) INTO accepted FROM @home@.palisade_marks
            WHERE cluster = rule->>'cluster' AND lock = ANY (@home@.palisade_texts(rule->'locks'))
                AND admitted = pg_current_xact_id_if_assigned();
    END IF;
    RETURN accepted;
END
$$;
