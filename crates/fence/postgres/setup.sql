-- ## Finishes an installation, and removes it

-- Lists our functions with their aliases. Users can have their own ones with the same prefix in these schemas.
CREATE OR REPLACE FUNCTION @home@.palisade_functions()
RETURNS TABLE (oid oid, proname name, pronamespace oid, proowner oid, proargtypes oidvector) LANGUAGE sql STABLE AS $$
    SELECT p.oid, p.proname, p.pronamespace, p.proowner, p.proargtypes FROM pg_proc AS own JOIN pg_proc AS p USING (proname, proargtypes)
        WHERE own.pronamespace = '@home@'::regnamespace AND proname = ANY ('@functions@'::name[])
            AND (p.oid = own.oid OR (p.pronamespace = ANY (@home@.palisade_schemas()) AND @home@.palisade_has_alias(proname)))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_relations()
RETURNS TABLE (oid oid, relname name, relnamespace oid, relowner oid, relkind "char") LANGUAGE sql STABLE AS $$
    SELECT oid, relname, relnamespace, relowner, relkind FROM pg_class
        WHERE (relname = 'palisade_marks' AND relnamespace = ANY (@home@.palisade_schemas()))
            OR (relname ~ '^palisade_(rules|late_(token|count)_[1-8]|count_[0-9]+_[1-8]|marks_(pace|wait|(by_id|by_token|closed)_[0-9]+))$'
                AND relnamespace = '@home@'::regnamespace)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_up(front regnamespace, owner regrole) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    earlier regclass := to_regclass(front || '.palisade_marks');
BEGIN
    IF to_regclass('@home@.palisade_marks') IS NULL AND earlier IS NULL THEN
        PERFORM @home@.palisade_create_marks();
    ELSIF to_regclass('@home@.palisade_marks') IS NULL THEN
        IF NOT has_schema_privilege(front, 'CREATE') THEN
            RAISE insufficient_privilege USING MESSAGE = format('permission denied for schema %s', front);
        END IF;
        PERFORM @home@.palisade_lock_tables(ARRAY[earlier], 'ACCESS EXCLUSIVE'), set_config('palisade.upgrading', 'on', true);
        PERFORM @home@.palisade_move_marks(earlier);
    END IF;
    PERFORM @home@.palisade_add_aliases(front);
    PERFORM @home@.palisade_set_rights(front, owner);
    PERFORM @home@.palisade_guard_tables();
    PERFORM @home@.palisade_drop_events(front) WHERE front IS NOT NULL;
    IF EXISTS (SELECT FROM pg_trigger JOIN @home@.palisade_functions() AS f ON f.oid = tgfoid WHERE proname ~ '_(guard|require)$') THEN
        PERFORM @home@.palisade_watch_ddl();
        PERFORM @home@.palisade_adopt_rules(), @home@.palisade_warn_of_bypasses();
    END IF;
END
$$;

-- Gives all objects one owner, lets all roles use them, and takes back what default privileges have added.
CREATE OR REPLACE FUNCTION @home@.palisade_set_rights(front regnamespace, owner regrole) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    places oid[] := ARRAY['@home@'::regnamespace, front];
    -- Aliases that belong to the owner of the tables stay with it.
    installer oid := quote_ident(current_user)::regrole;
    item text;
BEGIN
    FOR item IN
        SELECT format('ALTER TABLE %s OWNER TO %s', oid::regclass, owner) FROM @home@.palisade_relations()
            WHERE relowner <> owner AND (relnamespace = places[1] OR (relnamespace = front AND relowner = installer))
        UNION ALL SELECT format('ALTER FUNCTION %s OWNER TO %s', oid::regprocedure, owner) FROM @home@.palisade_functions()
            WHERE proowner <> owner AND pg_has_role(proowner, 'USAGE') AND (pronamespace = places[1] OR (pronamespace = front AND proowner = installer))
        UNION ALL SELECT format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', oid::regprocedure) FROM @home@.palisade_functions()
            WHERE pronamespace = places[1] AND NOT has_function_privilege('public', oid, 'EXECUTE')
        UNION ALL SELECT format('GRANT SELECT ON %s TO PUBLIC', oid::regclass) FROM @home@.palisade_relations()
            WHERE relname = 'palisade_marks' AND pg_has_role(relowner, 'USAGE') AND NOT has_table_privilege('public', oid, 'SELECT')
        UNION ALL SELECT 'GRANT USAGE ON SCHEMA @home@ TO PUBLIC' WHERE @home@.palisade_has_own_schema()
        UNION ALL SELECT format('REVOKE CREATE ON SCHEMA @home@ FROM %s', @home@.palisade_grantee(grantee))
            FROM pg_namespace, aclexplode(nspacl) WHERE oid = places[1] AND grantee <> nspowner AND @home@.palisade_has_own_schema()
    LOOP
        EXECUTE item;
    END LOOP;
    PERFORM @home@.palisade_revoke_all(oid::regclass) FROM @home@.palisade_relations() WHERE relname !~ '^palisade_(marks$|count_)';
END
$$;

-- Returns false if the installer couldn't create a schema, and has used that of the application.
CREATE OR REPLACE FUNCTION @home@.palisade_has_own_schema() RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT '@home@' ~ '^palisade(_[0-9]+)?$' AND NOT EXISTS (
        SELECT FROM pg_class WHERE relnamespace = '@home@'::regnamespace AND NOT relname ^@ 'palisade_')
$$;

-- Drops the event triggers that an earlier version has in a schema. With NULL, it drops all of ours.
CREATE OR REPLACE FUNCTION @home@.palisade_drop_events(front regnamespace) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    item name;
BEGIN
    FOR item IN
        SELECT evtname FROM pg_event_trigger JOIN @home@.palisade_functions() AS f ON f.oid = evtfoid
            WHERE front IS NULL OR (pronamespace = front AND evtname ~ '^palisade_(protect_children$|start |stop |drop )')
    LOOP
        EXECUTE format('DROP EVENT TRIGGER %I', item);
    END LOOP;
END
$$;

-- With version 1, users created the triggers themselves, and only for statements.
CREATE OR REPLACE FUNCTION @home@.palisade_warn_of_bypasses() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    exposed text;
BEGIN
    SELECT string_agg(DISTINCT tgrelid::regclass::text, ', ') INTO exposed FROM pg_trigger AS t
        WHERE tgfoid IN (SELECT oid FROM @home@.palisade_functions() WHERE proname = 'palisade_require') AND EXISTS (
            SELECT FROM pg_inherits WHERE t.tgrelid IN (inhrelid, inhparent)
                AND NOT EXISTS (SELECT FROM @home@.palisade_triggers() WHERE relation = inhrelid AND is_for_rows));
    IF exposed IS NOT NULL THEN
        RAISE WARNING 'palisade: writes through a parent or a partition can bypass the triggers of %; call palisade_protect', exposed;
    END IF;
END
$$;

-- Removes all triggers, functions, rules and marks. It fails if a user's view or function depends on one of them.
CREATE OR REPLACE FUNCTION @home@.palisade_uninstall() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    functions oid[] := ARRAY(SELECT oid FROM @home@.palisade_functions());
    drops text[];
    item text;
BEGIN
    IF NOT pg_has_role((SELECT proowner FROM pg_proc WHERE oid = '@home@.palisade_uninstall()'::regprocedure), 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'palisade: only the role that has installed the fence can remove it';
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));
    PERFORM @home@.palisade_lock_tables(ARRAY(SELECT oid::regclass FROM pg_class WHERE relkind IN ('r', 'p', 'v')
        AND (oid IN (SELECT tgrelid FROM pg_trigger WHERE tgfoid = ANY (functions)) OR oid IN (SELECT oid FROM @home@.palisade_relations()))
        ORDER BY relname ^@ 'palisade_', relispartition), 'ACCESS EXCLUSIVE');
    PERFORM @home@.palisade_drop_events(NULL::regnamespace);
    drops := ARRAY(SELECT format('TRIGGER %I ON %s', tgname, tgrelid::regclass) FROM pg_trigger
            WHERE tgfoid = ANY (functions) AND tgparentid = 0)
        || ('FUNCTION ' || array_to_string(functions::regprocedure[], ', '))
        || ARRAY(SELECT CASE relkind WHEN 'v' THEN 'VIEW ' WHEN 'r' THEN 'TABLE ' ELSE 'SEQUENCE ' END || string_agg(oid::regclass::text, ', ')
            FROM @home@.palisade_relations() GROUP BY relkind ORDER BY relkind DESC)
        || ARRAY(SELECT 'SCHEMA @home@' WHERE @home@.palisade_has_own_schema());
    FOREACH item IN ARRAY drops LOOP
        EXECUTE 'DROP ' || item;
    END LOOP;
END
$$;
