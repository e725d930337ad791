-- ## Lets an application's tests use protected tables

-- The private clusters of `palisade dev -- COMMAND` have such IDs.
CREATE OR REPLACE FUNCTION @home@.palisade_is_private(cluster text) RETURNS boolean LANGUAGE sql IMMUTABLE AS
$$ SELECT cluster LIKE '7e577e577e577e57%' $$;

-- The name of the database keeps a mistaken migration from switching the protection off in production.
CREATE OR REPLACE FUNCTION @home@.palisade_is_test_database(cluster text) RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT @home@.palisade_is_private(cluster) AND current_database() ~* '(^|[^a-z])test(s|ing|db)?([^a-z]|$)' $$;

-- Tells the client something about a test run. The libraries recognize the start of the text, and `palisade dev` prints it at the end.
-- No setting hides the level INFO.
CREATE OR REPLACE FUNCTION @home@.palisade_tell_test(note text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (strpos(current_setting('palisade.told', true), hashtextextended(note, 0)::text) > 0) IS NOT TRUE THEN
        PERFORM set_config('palisade.told', concat(current_setting('palisade.told', true), hashtextextended(note, 0)::text), true);
        RAISE INFO 'palisade: in this test run, %', note;
    END IF;
END
$$;

-- Works like palisade_check_write for a rule of a private cluster, but looks at each table. Returns what it adds to palisade.passed.
--
-- A test often runs in one transaction, which keeps the token of a job that it has called. So after the release, the libraries copy
-- palisade.shared to palisade.released.
CREATE OR REPLACE FUNCTION @home@.palisade_check_test_write(target oid, name name, level text, operation text, rule jsonb) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    shared pg_catalog.text := nullif(current_setting('palisade.shared', true), '');
    is_released boolean := shared = current_setting('palisade.released', true);
    seen pg_catalog.text := concat('<', hashtextextended(concat(target, rule, current_setting('role'), shared, is_released), 0), '>');
    token bigint;
BEGIN
    IF strpos(current_setting('palisade.passed', true), seen) > 0 THEN
        RETURN '';
    END IF;
    token := @home@.palisade_token_for(rule);
    IF level = 'STATEMENT' AND @home@.palisade_may_be_cascade(target, operation) THEN
        RETURN '';
    ELSIF token IS NULL THEN
        PERFORM @home@.palisade_check_rule(name::text, rule);
    END IF;
    IF is_released AND current_setting('palisade.hold') = '' AND NOT @home@.palisade_is_exempt(rule)
        AND (token IS NOT NULL OR @home@.palisade_has_test_token(@home@.palisade_texts(rule->'locks'), shared)) THEN
        PERFORM @home@.palisade_tell_test(format('writing to %s was accepted after the release of the lock %s; %s', name,
            rule->'locks'->>0, 'production accepts that only in the same transaction as the block'));
    END IF;
    RETURN seen;
END
$$;

-- Returns whether checked holds include one of the locks. Each run has a new private cluster, so this ignores the cluster.
CREATE OR REPLACE FUNCTION @home@.palisade_has_test_token(locks text[], holds text) RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT EXISTS (SELECT FROM @home@.palisade_holds(holds) WHERE @home@.palisade_covers(to_jsonb(locks), lock)) $$;
