-- ## The names that programs use without a schema

-- Lists our schema, and those that have aliases for it. Anybody can name a function like ours, so its owner must be able to claim.
CREATE OR REPLACE FUNCTION @home@.palisade_schemas() RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(SELECT pronamespace FROM pg_proc WHERE proname = 'palisade_version' AND strpos(prosrc, '/* in @home@ */') > 0
        AND (pronamespace = '@home@'::regnamespace OR has_table_privilege(proowner, to_regclass('@home@.palisade_marks'), 'UPDATE') IS NOT FALSE));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_alias(function name) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT function ~ ('^palisade_(version|claim|admit|share|fence|fence_tables|protect|unprotect|uninstall|guard|require|stamp|raise'
        '|end_stale|announce|check_settings|commit_durably|take_over|check_tokens|reject|has_claimed|holds|token|refuse|is_exempt'
        '|check_rule|report_tables|unprotect_tables|protect_children|check_connection|check_ddl|watch_ddl|family|add_triggers)$')
$$;

-- Adds the view of the marks and thin functions to a schema, as far as the caller may.
CREATE OR REPLACE FUNCTION @home@.palisade_add_aliases(front regnamespace) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    original record;
BEGIN
    IF front IS NULL OR front = '@home@'::regnamespace OR NOT has_schema_privilege(front, 'CREATE') OR EXISTS (
        SELECT FROM pg_proc WHERE proname = 'palisade_version' AND pronamespace = front AND NOT pg_has_role(proowner, 'USAGE')) THEN
        RETURN;
    END IF;
    IF to_regclass(front || '.palisade_marks') IS NULL THEN
        EXECUTE format('CREATE VIEW %s.palisade_marks AS TABLE @home@.palisade_marks', front);
        PERFORM @home@.palisade_revoke_defaults(to_regclass(front || '.palisade_marks'));
    END IF;
    FOR original IN
        SELECT oid, format('%s.%I(%s)', front, proname, oidvectortypes(proargtypes)) AS alias FROM @home@.palisade_functions()
            WHERE pronamespace = '@home@'::regnamespace AND @home@.palisade_has_alias(proname)
    LOOP
        EXECUTE @home@.palisade_alias(original.oid, front);
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', original.alias);
        -- Otherwise GRANT EXECUTE ON ALL FUNCTIONS would warn or fail for the owner of the schema.
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s WITH GRANT OPTION', original.alias,
            (SELECT nspowner::regrole FROM pg_namespace WHERE oid = front));
    END LOOP;
END
$$;

-- Gives the aliases in a table's schema to the table's owner, if only the owner of the fence could drop them. Otherwise a migration
-- tool could not empty that schema. A holder that uses the view may be waiting for the caller, so this gives up before a deadlock.
CREATE OR REPLACE FUNCTION @home@.palisade_hand_over_aliases(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
    front oid;
    heir regrole;
    item text;
BEGIN
    SELECT n.oid, t.relowner INTO front, heir FROM pg_class AS t JOIN pg_namespace AS n ON n.oid = t.relnamespace
            JOIN pg_proc AS alias ON alias.pronamespace = n.oid AND alias.proname = 'palisade_version'
            JOIN pg_proc AS own ON own.oid = '@home@.palisade_version()'::regprocedure AND own.proowner = alias.proowner AND own.oid <> alias.oid
        WHERE t.oid = target AND pg_has_role(own.proowner, 'USAGE') AND has_schema_privilege(t.relowner, n.oid, 'CREATE')
            AND NOT pg_has_role(t.relowner, nspowner, 'USAGE') AND NOT pg_has_role(t.relowner, own.proowner, 'USAGE')
            AND has_table_privilege(t.relowner, '@home@.palisade_marks', 'UPDATE');
    FOR item IN
        SELECT format('ALTER FUNCTION %s OWNER TO %s', oid::regprocedure, heir) FROM @home@.palisade_functions() WHERE pronamespace = front
        -- A view has the rights of its owner.
        UNION ALL SELECT format('GRANT DELETE ON @home@.palisade_marks TO %s; ALTER VIEW %s OWNER TO %1$s', heir, oid::regclass)
            FROM @home@.palisade_relations() WHERE relnamespace = front AND relkind = 'v'
    LOOP
        EXECUTE item;
    END LOOP;
EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN
    RAISE NOTICE 'palisade: the role % cannot drop the functions of the fence in its schema: %', heir, SQLERRM;
END
$$;

-- Returns the statement that creates an alias. A trigger function can't be called, so its alias is a copy.
CREATE OR REPLACE FUNCTION @home@.palisade_alias(original oid, front regnamespace) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT format('CREATE OR REPLACE FUNCTION %s.%I(%s) RETURNS %s ', front, proname, pg_get_function_arguments(oid),
            pg_get_function_result(oid)) || CASE
        WHEN proname = 'palisade_version' THEN format('LANGUAGE sql AS %L', prosrc)
        WHEN prorettype::regtype::text LIKE '%trigger' THEN format('LANGUAGE plpgsql %s AS %L',
            CASE WHEN proconfig IS NOT NULL THEN 'SET search_path = pg_catalog, pg_temp' END, prosrc)
        -- PL/pgSQL keeps its plan, which makes the check of each transaction faster.
        WHEN prorettype = 'bigint'::regtype THEN format('LANGUAGE plpgsql AS %L', format('BEGIN RETURN %s; END', call))
        ELSE format('LANGUAGE sql AS %L', 'SELECT * FROM ' || call) END
    FROM pg_proc, format('@home@.%I(%s)', proname, (
        SELECT string_agg(CASE WHEN place = pronargs AND provariadic <> 0 THEN 'VARIADIC $' ELSE '$' END || place, ', ')
            FROM generate_series(1, pronargs) AS place)) AS call
    WHERE oid = original
$$;
