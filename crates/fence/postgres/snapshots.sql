-- ## Notices a snapshot that lacks the last write of an earlier holder
--
-- Above READ COMMITTED, a transaction takes its snapshot before it waits for the mark. A share changes no row, so PostgreSQL sees
-- no conflict. Only sequences show what happens after a snapshot. Their names start with palisade_marks_:
--
-- by_id_N is at least the ID of each transaction that has shared one of its marks with a row lock. A key's last 4 bits choose N.
-- by_token_N is at least each token that has been shared without a row lock. Such a transaction may get its ID much later. A check
--   must not give it one, because the libraries take an ID for a write. So any later commit could be that of this sharer.
-- closed_N names a token that is no longer accepted, in 31 bits, and the failed transaction that has decided so, in 32 bits.
--   Otherwise a busy earlier holder would make each repetition fail too. Its two bounds are then negative, so that checks look.
-- pace has the second in which a bound of IDs last moved, and in its last 8 bits how often that has happened without a pause.
-- wait has a token for which a claim has waited, in 31 bits, and the second in which that began; see palisade_spares.

DO $$
DECLARE
    name text;
    version int := current_setting('server_version_num');
BEGIN
    -- Released libraries take a lock on a relation for a write, unless its name has this prefix.
    FOR name IN SELECT '@home@.palisade_marks_' || unnest('{pace, wait}'::text[])
        UNION ALL SELECT format('@home@.palisade_marks_%s_%s', kind, place)
        FROM unnest('{by_id, by_token, closed}'::text[]) AS kind, generate_series(0, 15) AS place
    LOOP
        -- A change of a logged sequence assigns an ID. No snapshot survives a crash, so the values needn't. Before 15.7 and 16.3, an
        -- unlogged sequence broke the view pg_sequences on a standby.
        IF to_regclass(name) IS NULL THEN
            EXECUTE format('CREATE %s SEQUENCE %s MINVALUE -9223372036854775807',
                CASE WHEN version >= 150007 AND version NOT BETWEEN 160000 AND 160002 THEN 'UNLOGGED' END, name);
        END IF;
    END LOOP;
END
$$;

-- A plan keeps this result, so a check looks up no name.
CREATE OR REPLACE FUNCTION @home@.palisade_sequences(kind text) RETURNS regclass[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ('[0:15]=' || array_agg(format('@home@.palisade_marks_%s_%s', kind, place))::text)::regclass[] FROM generate_series(0, 15) AS place
$$;

-- palisade_guard calls this with the writer's search path.
CREATE OR REPLACE FUNCTION @home@.palisade_sharers(kind text, key bigint) RETURNS regclass LANGUAGE sql IMMUTABLE AS
$$ SELECT (@home@.palisade_sequences(kind))[key OPERATOR(pg_catalog.&) 15] $$;

-- Names a token of a mark, and keeps the last 4 bits of the key.
CREATE OR REPLACE FUNCTION @home@.palisade_tag(key bigint, token bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT (key # (token << 4)) & 2147483647 $$;

-- Lists the places for closed tokens. A free one has no tag. The age counts transactions.
CREATE OR REPLACE FUNCTION @home@.palisade_closed() RETURNS TABLE (place regclass, tag bigint, closer bigint, age bigint) LANGUAGE sql AS $$
    SELECT place, closed >> 32, now - age, age
        FROM unnest(@home@.palisade_sequences('closed')) AS place, nullif(pg_sequence_last_value(place), 0) AS closed,
            txid_snapshot_xmax(txid_current_snapshot()) AS now, int8shr((now - closed) << 32, 32) AS age
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_closed(key bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF pg_sequence_last_value(@home@.palisade_sharers('by_token', key)) < 0 THEN
        RETURN EXISTS (SELECT FROM @home@.palisade_closed() WHERE tag = @home@.palisade_tag(key, token));
    END IF;
    RETURN false;
END
$$;

-- Returns a bound that covers the ID of this transaction. An exact one spares the next holder needless failures. But if it moves all
-- the time, it jumps ahead, so that most checks only read it.
CREATE OR REPLACE FUNCTION @home@.palisade_next_bound() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    second bigint := extract(epoch FROM clock_timestamp());
    pace bigint := pg_sequence_last_value('@home@.palisade_marks_pace');
    moves bigint := CASE WHEN second - (pace >> 8) <= 1 THEN least((pace & 255) + 1, 64) ELSE 0 END;
BEGIN
    PERFORM setval('@home@.palisade_marks_pace', (second << 8) + moves);
    RETURN txid_current() + CASE WHEN moves = 64 THEN 256 ELSE 0 END;
END
$$;

-- Makes a bound cover this transaction, and returns whether the token is still accepted.
CREATE OR REPLACE FUNCTION @home@.palisade_note_sharer(kind text, key bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sharers regclass := @home@.palisade_sharers(kind, key);
    bound bigint;
    has_closed boolean;
BEGIN
    -- Without this lock, the bound could go down. The error releases it.
    PERFORM pg_advisory_xact_lock(hashtextextended('palisade_sharers', 0));
    bound := pg_sequence_last_value(sharers);
    IF bound < 0 THEN
        -- A repetition comes long before this, and the other marks need their fast check back.
        PERFORM setval(place, 0) FROM @home@.palisade_closed() WHERE abs(age) > 1000000;
        has_closed := EXISTS (SELECT FROM @home@.palisade_closed() WHERE tag & 15 = key & 15);
    END IF;
    bound := greatest(abs(bound), CASE kind WHEN 'by_id' THEN @home@.palisade_next_bound() ELSE token END);
    PERFORM setval(sharers, CASE WHEN has_closed THEN -bound ELSE bound END);
    RAISE SQLSTATE 'PF200';
EXCEPTION WHEN SQLSTATE 'PF200' THEN
    RETURN NOT @home@.palisade_is_closed(key, token);
END
$$;

-- Stops a token, although its mark stays. The caller must have the exclusive lock of the mark.
CREATE OR REPLACE FUNCTION @home@.palisade_close(key bigint, token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF @home@.palisade_marks_of(@home@.palisade_caller()) IS NOT NULL THEN
        PERFORM pg_advisory_xact_lock(hashtextextended('palisade_sharers', 0));
        -- The first closer stays. Otherwise two transactions could make each other fail again and again.
        IF NOT @home@.palisade_is_closed(key, token) THEN
            PERFORM setval(sharers, -greatest(abs(pg_sequence_last_value(sharers)), 1))
                FROM unnest('{by_id, by_token}'::text[]) AS kind, @home@.palisade_sharers(kind, key) AS sharers;
            PERFORM setval(place, (@home@.palisade_tag(key, token) << 32) + (txid_current() & 4294967295))
                FROM (SELECT place FROM @home@.palisade_closed() ORDER BY closer NULLS FIRST LIMIT 1) AS oldest;
        END IF;
    END IF;
    RAISE SQLSTATE 'PF200';
EXCEPTION WHEN SQLSTATE 'PF200' THEN
END
$$;

-- Undoes palisade_close when the token is no longer the mark. That can only cause another failure, so it needs no right.
CREATE OR REPLACE FUNCTION @home@.palisade_reopen(key bigint, token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF @home@.palisade_is_closed(key, token) THEN
        PERFORM setval(place, 0) FROM @home@.palisade_closed() WHERE tag = @home@.palisade_tag(key, token);
    END IF;
END
$$;

-- Returns whether a sharer of the earlier mark may have committed after the snapshot. The caller has just raised that mark.
CREATE OR REPLACE FUNCTION @home@.palisade_may_miss_writes(key bigint, earlier bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seen txid_snapshot := txid_current_snapshot();
    bound bigint := CASE WHEN abs(pg_sequence_last_value(@home@.palisade_sharers('by_token', key))) >= earlier THEN 1::bigint << 62
        ELSE abs(pg_sequence_last_value(@home@.palisade_sharers('by_id', key))) END;
BEGIN
    IF EXISTS (SELECT FROM @home@.palisade_closed()
        WHERE tag = @home@.palisade_tag(key, earlier) AND closer <> txid_current() AND txid_visible_in_snapshot(closer, seen)) THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM (SELECT txid_snapshot_xip(seen) UNION ALL SELECT generate_series(txid_snapshot_xmax(seen), bound)) AS hidden(id)
            WHERE id <= bound AND txid_status(id) = 'committed');
EXCEPTION WHEN invalid_parameter_value THEN
    -- The series has reached an ID that no transaction has yet.
    RETURN false;
END
$$;

-- Counts this session's recent scans of users' tables. A rollback to a savepoint doesn't undo them. NULL means unknown.
CREATE OR REPLACE FUNCTION @home@.palisade_count_scans() RETURNS bigint LANGUAGE sql AS $$
    SELECT coalesce(sum(pg_stat_get_xact_numscans(oid)), 0) FROM pg_class WHERE oid >= 16384 AND NOT relname ^@ 'palisade_'
        HAVING current_setting('track_counts') = 'on'
$$;

-- Fails if palisade_raise has found the snapshot too old. palisade.behind then has the key, the earlier mark and the scans until then.
CREATE OR REPLACE FUNCTION @home@.palisade_check_snapshot() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    behind bigint[] := nullif(current_setting('palisade.behind', true), '');
BEGIN
    IF behind IS NOT NULL THEN
        PERFORM @home@.palisade_close(behind[1], behind[2]);
        RAISE serialization_failure
            USING MESSAGE = 'palisade: the snapshot of this transaction may lack the last write of an earlier holder; repeat the transaction',
            HINT = 'To avoid this, call palisade_claim in a transaction of its own first.';
    END IF;
END
$$;
