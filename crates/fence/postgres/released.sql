-- ## Functions that only earlier versions call, for example in a transaction that is open during the upgrade

CREATE OR REPLACE FUNCTION @home@.palisade_announce(high_key int, low_key int, token bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS
$$ SELECT @home@.palisade_limit_idle_time('', @home@.palisade_show_token((high_key::bigint << 31) + low_key, token)) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_take_over(
    of_cluster text, of_lock text, of_slot bigint, token bigint, high_key int, low_key int
) RETURNS void LANGUAGE sql AS $$ SELECT @home@.palisade_insist(of_cluster, of_lock, of_slot, token, true) $$;

-- Replaces the triggers of a table and its children. `call` is one of our trigger functions with its arguments.
CREATE OR REPLACE FUNCTION @home@.palisade_add_triggers(target regclass, call text, row_condition text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT @home@.palisade_set_triggers(ARRAY[target], array_agg(replace(word[1], '''''', '''')), call ^@ 'palisade_guard')
        FROM regexp_matches(call, $pattern$'(([^']|'')*)'$pattern$, 'g') AS word
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_protections()
RETURNS TABLE (name text, relation regclass, rule text, is_stored boolean, lacks_event_triggers boolean, gaps regclass[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ SELECT * FROM @home@.palisade_protections_of(NULL) $$;

-- Only other functions of version 4 have called these.
DO $$
DECLARE
    old regprocedure;
BEGIN
    FOR old IN SELECT to_regprocedure('@home@.palisade_' || signature) FROM unnest(ARRAY['make_room()', 'describe(oid[], oid[])',
        'missing(regclass, text[], boolean)', 'repairs(regclass, text[], boolean)', 'set_triggers(regclass[], text[], boolean)',
        'definition(regclass, "char", boolean, regproc, text[], boolean)', 'check_alter(text, oid[], jsonb)', 'moved_children(jsonb, oid[])',
        'is_test_write(text[], text)'
    ]) AS signature
    LOOP
        CONTINUE WHEN old IS NULL;
        EXECUTE format('DROP FUNCTION %s', old);
    END LOOP;
END
$$;
