-- ## Refuses writes, and counts the late ones
--
-- Only a sequence survives the rollback of a rejected write. So 8 pairs of them keep the rejections of 8 stale holders, until
-- `palisade` reports them. The first of a pair has the token. The second has 42 bits of the mark's key, and a count of 20 bits.

DO $$
DECLARE
    name text;
BEGIN
    FOR name IN SELECT format('@home@.palisade_late_%s_%s', kind, place)
        FROM unnest('{token, count}'::text[]) AS kind, generate_series(1, 8) AS place
    LOOP
        IF to_regclass(name) IS NULL THEN
            EXECUTE format('CREATE SEQUENCE %s MINVALUE 0', name);
        END IF;
    END LOOP;
END
$$;

-- Locks the pairs until the end of the transaction, and lists them. A free pair has the token 0.
CREATE OR REPLACE FUNCTION @home@.palisade_late_holders()
RETURNS TABLE (tokens regclass, counts regclass, token bigint, key_start bigint, count bigint)
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
    SELECT pg_advisory_xact_lock(hashtextextended('palisade_late', 0));
    SELECT tokens, counts, coalesce(pg_sequence_last_value(tokens), 0), packed >> 20, packed & 1048575
        FROM generate_series(1, 8) AS place, to_regclass('@home@.palisade_late_token_' || place) AS tokens,
            to_regclass('@home@.palisade_late_count_' || place) AS counts, coalesce(pg_sequence_last_value(counts), 0) AS packed
$$;

-- Counts the stale token of a connection, and fails. A client that passes its token to a function reports the rejection itself.
CREATE OR REPLACE FUNCTION @home@.palisade_reject_connection(cluster text, lock text, slot bigint, stale bigint, mark bigint)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    own_start bigint := @home@.palisade_key(cluster, lock, slot) >> 20;
    pair record;
BEGIN
    BEGIN
        SELECT *, token = stale AND key_start = own_start AS is_own INTO pair FROM @home@.palisade_late_holders()
            ORDER BY is_own DESC, token LIMIT 1;
        PERFORM setval(pair.tokens, stale),
            setval(pair.counts, (own_start << 20) + least(pair.count * pair.is_own::int + 1, 1048575));
    EXCEPTION WHEN OTHERS THEN
        RAISE LOG 'palisade: could not count a late write: %', SQLERRM;
    END;
    PERFORM @home@.palisade_reject(lock, slot, stale, mark);
END
$$;

-- Returns the rejections for these locks, and forgets them.
CREATE OR REPLACE FUNCTION @home@.palisade_take_rejections(of_cluster text, locks text[])
RETURNS TABLE (lock text, slot bigint, token bigint, mark bigint, count bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT @home@.palisade_require_claimer(@home@.palisade_caller());
    SELECT lock, slot, token, mark, count FROM (
        SELECT *, setval(tokens, 0) FROM @home@.palisade_late_holders()
            JOIN @home@.palisade_marks ON @home@.palisade_key(cluster, lock, slot) >> 20 = key_start
            WHERE token > 0 AND cluster = of_cluster AND lock = ANY (locks)
    ) AS taken
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_reject(lock text, slot bigint, token bigint, lowest bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'palisade: stale token % of % (slot %), the lowest accepted is %; stop working, then acquire the lock again',
        token, lock, slot, lowest
        USING ERRCODE = 'PF412', DETAIL = json_build_object('presented', token, 'mark', lowest)::text;
END
$$;

-- Fails, except for the writes of an application's tests.
CREATE OR REPLACE FUNCTION @home@.palisade_refuse(target text, of_cluster text, locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    holds text := concat_ws(',', nullif(set_config('palisade.hold', NULL, true), ''), nullif(current_setting('palisade.shared', true), ''));
    others text;
    is_foreign boolean;
BEGIN
    IF @home@.palisade_is_private(of_cluster)
        AND NOT EXISTS (SELECT FROM @home@.palisade_holds(holds) WHERE NOT @home@.palisade_is_private(cluster)) THEN
        IF @home@.palisade_has_test_token(locks, holds) THEN
            RETURN;
        ELSIF @home@.palisade_is_test_database(of_cluster) THEN
            PERFORM @home@.palisade_tell_test(format(
                'writing to %s was accepted without a token; production requires the lock %s for that', target, locks[1]));
            RETURN;
        END IF;
    END IF;
    SELECT string_agg(DISTINCT lock || CASE WHEN cluster = of_cluster THEN '' ELSE ' of another cluster' END, ', '),
        bool_or(cluster <> of_cluster) INTO others, is_foreign FROM @home@.palisade_holds(holds);
    RAISE EXCEPTION 'palisade: writing to % requires the lock %, but %', target, array_to_string(locks, ' or '),
        coalesce('this connection has the token of ' || others, 'this connection has no token; ' || CASE
            WHEN @home@.palisade_is_private(of_cluster) THEN 'test data needs a database with the word "test" in its name'
            ELSE 'either the write is outside the block of `attach`, or the program runs without '
                '`palisade lock --fence postgres`, or PGOPTIONS is lost in docker run, sudo or a pooler, or the driver ignores it' END)
        USING ERRCODE = 'PF428', HINT = CASE
            WHEN is_foreign THEN 'If this database is a copy, or the cluster is new, run `palisade fence protect` for the table again.'
            WHEN others IS NOT NULL THEN 'Take that lock, or name both locks in `palisade fence protect`.'
            ELSE 'In a program or a migration, take the lock and `attach` it. With `palisade lock`, '
                'use `docker run -e PGOPTIONS`, `sudo --preserve-env=PGOPTIONS`, or --fence-jdbc for Java. Give other drivers '
                '$PGOPTIONS as the parameter "options", or call palisade_share or palisade_admit at the start of the transaction.' END;
END
$$;
