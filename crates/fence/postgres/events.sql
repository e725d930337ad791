-- ## The event triggers, and how they keep tables protected

-- Gives new and changed tables their triggers. This also undoes DISABLE TRIGGER ALL, with which some programs load data.
-- It has the rights of the role that runs the DDL, and uses our schema only for protected tables.
CREATE OR REPLACE FUNCTION @home@.palisade_protect_children() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    changed oid[] := nullif(current_setting('palisade.changed', true), '');
    freed oid[] := nullif(current_setting('palisade.freed', true), '');
BEGIN
    IF current_setting('palisade.protecting', true) = 'on' THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        PERFORM set_config('palisade.stripped', '', true);
        IF TG_TAG = 'CREATE TRIGGER' AND current_query() ~ 'CREATE TRIGGER "?palisade_guard' THEN
            PERFORM @home@.palisade_make_room();
        END IF;
    ELSIF changed IS NOT NULL THEN
        PERFORM @home@.palisade_repair(root, arguments, is_strict, CASE WHEN is_strict THEN changed ELSE array_remove(changed, root::oid) END)
            FROM @home@.palisade_roots(changed) WHERE is_strict OR TG_TAG NOT LIKE '% TRIGGER';
        -- Tools detach an empty partition before they drop it.
        PERFORM @home@.palisade_unprotect(id::regclass) FROM unnest(freed) AS id
            WHERE NOT EXISTS (SELECT FROM @home@.palisade_rules_of(ARRAY[id]))
                AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = id);
        IF TG_TAG = 'DROP TRIGGER' AND EXISTS (SELECT FROM @home@.palisade_roots(changed) WHERE is_strict) THEN
            RAISE NOTICE 'palisade: the table stays protected; to change that, run `palisade fence unprotect`';
        END IF;
    END IF;
END
$$;

-- A restored table gets its triggers at once, and the dump then creates them again. So this drops those that the query creates in
-- the words of pg_dump. The end of the statement adds any that are missing then.
CREATE OR REPLACE FUNCTION @home@.palisade_make_room() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    existing record;
    stripped oid[] := '{}';
BEGIN
    FOR existing IN
        SELECT DISTINCT relation, name FROM @home@.palisade_triggers(),
                regexp_matches(replace(current_query(), '"', ''), '(?n)^CREATE TRIGGER ([a-z_]+) [A-Z ]+ ON (.*) FOR EACH ', 'g') AS words
            WHERE name = words[1] AND replace(relation::regclass::text, '"', '') = words[2] AND NOT is_clone
    LOOP
        PERFORM @home@.palisade_drop_trigger(existing.relation, existing.name);
        stripped := stripped || existing.relation;
    END LOOP;
    PERFORM set_config('palisade.stripped', stripped::text, true);
END
$$;

-- Lists the event triggers that are missing or disabled. Those of one event run in the order of their names.
CREATE OR REPLACE FUNCTION @home@.palisade_missing_events() RETURNS TABLE (name text, event text, function regprocedure)
LANGUAGE sql STABLE AS $$
    SELECT name, event, function FROM (VALUES
            ('start_check', 'ddl_command_start', '@home@.palisade_check_ddl()'::regprocedure),
            ('start_repair', 'ddl_command_start', '@home@.palisade_protect_children()'),
            ('drop_check', 'sql_drop', '@home@.palisade_check_ddl()'),
            ('rewrite_check', 'table_rewrite', '@home@.palisade_check_ddl()'),
            ('end_check', 'ddl_command_end', '@home@.palisade_check_ddl()'),
            ('end_repair', 'ddl_command_end', '@home@.palisade_protect_children()')
        ) AS needed(suffix, event, function), concat(left('@home@', 40), '_', suffix) AS name
        WHERE NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = name AND evtfoid = function AND evtenabled IN ('A', 'O'))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_ddl_fenced() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN current_setting('event_triggers', true) IS DISTINCT FROM 'off' AND NOT EXISTS (SELECT FROM @home@.palisade_missing_events());
END
$$;

-- Creates the event triggers that are missing, if this role may. Returns whether all exist.
CREATE OR REPLACE FUNCTION @home@.palisade_watch_ddl() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    missing record;
BEGIN
    FOR missing IN SELECT * FROM @home@.palisade_missing_events() LOOP
        -- The owners of these objects could run any code as each role that runs DDL, so each must be a superuser or this role.
        PERFORM FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user AND oid IN (
            SELECT proowner FROM @home@.palisade_functions() WHERE pronamespace = '@home@'::regnamespace
            UNION SELECT relowner FROM @home@.palisade_relations() WHERE relnamespace = '@home@'::regnamespace);
        IF FOUND THEN
            RAISE insufficient_privilege;
        END IF;
        IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = missing.name) THEN
            EXECUTE format('DROP EVENT TRIGGER %I', missing.name);
        END IF;
        EXECUTE format('CREATE EVENT TRIGGER %I ON %s EXECUTE FUNCTION %s', missing.name, missing.event, missing.function);
        EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', missing.name);
    END LOOP;
    RETURN true;
EXCEPTION WHEN insufficient_privilege THEN
    RAISE NOTICE 'palisade: DDL is not fenced, because the owner of the functions must create event triggers for that. %',
        'Protect a table again after you rebuild it, or add a child table or a partition';
    RETURN false;
END
$$;
