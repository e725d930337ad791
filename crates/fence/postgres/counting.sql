-- ## Counts the writes that a rule would refuse, while it only reports
--
-- Such a rule has the name of its table as `reports`, so each table has its own key. Its counters are 8 sequences with that key in
-- their names. Each has the time of its last change in seconds, and a count in its last 31 bits.
--
-- nextval would change what lastval() returns to the application, and a lock would make its writers wait. So the process ID chooses
-- a counter. Two writers with the same one can lose a count, but never all.

CREATE OR REPLACE FUNCTION @home@.palisade_counters(rule jsonb) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY(SELECT format('@home@.palisade_count_%s_%s', btrim(@home@.palisade_rule_key(rule::text), '/-'), place)
        FROM generate_series(1, 8) AS place WHERE rule->'reports' IS NOT NULL)
$$;

-- Returns true. palisade_guard calls this with the writer's search path.
CREATE OR REPLACE FUNCTION @home@.palisade_count_one(counter regclass) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_catalog.num_nulls(pg_catalog.setval(counter, pg_catalog.int8pl(
        pg_catalog.int8shl(pg_catalog.date_part('epoch', pg_catalog.now())::bigint, 31),
        pg_catalog.int8pl(pg_catalog.int8and(coalesce(pg_catalog.pg_sequence_last_value(counter), 0), 2147483647), 1)))) OPERATOR(pg_catalog.>=) 0
$$;

-- Counts a write. For the first one of a connection, it also tells the server's log, which adds the statement.
CREATE OR REPLACE FUNCTION @home@.palisade_count(target text, rule jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key text := @home@.palisade_rule_key(rule::text);
    setting text := 'palisade.counter_' || btrim(key, '/-');
    counter text := (@home@.palisade_counters(rule))[1 + pg_backend_pid() % 8];
BEGIN
    IF current_setting(setting, true) IS DISTINCT FROM counter THEN
        RAISE LOG 'palisade: would refuse writing to % without the lock %: role %, application %, client %', target,
            array_to_string(@home@.palisade_texts(rule->'locks'), ' or '), quote_ident(@home@.palisade_caller()),
            quote_literal(current_setting('application_name')), coalesce(host(inet_client_addr()), 'local');
        PERFORM set_config(setting, counter, false);
    END IF;
    PERFORM @home@.palisade_count_one(to_regclass(counter));
    -- Without a token, the next transactions can count by themselves, unless a restore has lost the grants.
    IF current_setting('palisade.hold') = '' AND has_schema_privilege('public', '@home@'::regnamespace, 'USAGE')
        AND has_sequence_privilege('public', to_regclass(counter), 'UPDATE') THEN
        PERFORM set_config('palisade.counted',
            left(concat('/@home@', key, current_setting('role'), '/;', current_setting('palisade.counted', true)), 8000), false);
    END IF;
END
$$;

-- Returns the count of a rule, and the time of its last write. The count is NULL if a counter is missing.
CREATE OR REPLACE FUNCTION @home@.palisade_counted(rule jsonb, OUT count bigint, OUT last_at timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN every(counter IS NOT NULL) THEN coalesce(sum(packed & 2147483647), 0)::bigint END, to_timestamp(max(packed) >> 31)
        FROM unnest(@home@.palisade_counters(rule)) AS name, to_regclass(name) AS counter, pg_sequence_last_value(counter) AS packed
$$;

-- Creates the counters of the stored rules, and drops all others. Call it after the triggers have changed, so that no writer is
-- waited for.
CREATE OR REPLACE FUNCTION @home@.palisade_set_counters() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    wanted text[] := ARRAY(SELECT unnest(@home@.palisade_counters(rule)) FROM @home@.palisade_stored_rules(NULL::name[]));
    item text;
BEGIN
    FOR item IN
        SELECT format('CREATE SEQUENCE IF NOT EXISTS %s; GRANT SELECT, UPDATE ON %1$s TO PUBLIC', name) FROM unnest(wanted) AS name
            WHERE has_sequence_privilege('public', to_regclass(name), 'UPDATE') IS NOT TRUE
        UNION ALL SELECT format('DROP SEQUENCE %s', oid::regclass) FROM @home@.palisade_relations()
            WHERE relname ^@ 'palisade_count_' AND '@home@.' || relname <> ALL (wanted)
    LOOP
        EXECUTE item;
    END LOOP;
END
$$;
