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
