-- ## The event triggers, and how they keep tables protected
--
-- Dumps, loaders and online schema changes put back the triggers that they have saved. By then, the table has new ones from here.
-- PostgreSQL doesn't say which trigger a statement is about to create, so ours get a name that no earlier one had.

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
        IF TG_TAG IN ('DROP TRIGGER', 'ALTER TABLE') AND strpos(current_query(), 'palisade_guard') > 0 THEN
            PERFORM @home@.palisade_answer_to_name();
        END IF;
    ELSIF changed IS NOT NULL THEN
        PERFORM @home@.palisade_merge_trigger(objid) FROM pg_event_trigger_ddl_commands() WHERE command_tag = 'CREATE TRIGGER';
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

-- Drops a trigger that was put back beside its successor, which then gets its name. So an old definition changes no rule.
CREATE OR REPLACE FUNCTION @home@.palisade_merge_trigger(created oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    pair record;
BEGIN
    SELECT relation, name, tgname INTO pair FROM pg_trigger AS t JOIN pg_class AS c ON c.oid = tgrelid JOIN @home@.palisade_triggers() ON relation = tgrelid
        WHERE t.oid = created AND tgname ^@ 'palisade_guard' AND @home@.palisade_is_own_name(tgname) AND pg_has_role(relowner, 'USAGE')
            AND name ^@ 'palisade_guard' AND name <> tgname AND is_for_rows = (tgtype & 1 = 1) AND is_strict AND NOT is_clone;
    IF FOUND THEN
        PERFORM @home@.palisade_drop_trigger(pair.relation, pair.tgname);
        PERFORM @home@.palisade_rename_trigger(pair.relation, pair.name, pair.tgname);
    END IF;
END
$$;

-- Scripts and older dumps drop or disable a trigger by a name that it had before its table was rebuilt. Only the text of the query has
-- that name, so this reads it, and renames the trigger. It decides nothing else: if it misses a statement, PostgreSQL answers as usual.
CREATE OR REPLACE FUNCTION @home@.palisade_answer_to_name() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    query text := regexp_replace(replace(current_query(), '"', ''), '[[:space:]]+', ' ', 'g');
    named record;
BEGIN
    FOR named IN
        SELECT DISTINCT ON (relation, is_for_rows) relation, name, wanted FROM (
                SELECT word[1], word[2] FROM regexp_matches(query, 'DROP TRIGGER (?:IF EXISTS )?(palisade_guard[a-z0-9_]*) ON ([^ ;]+)', 'gi') AS word
                UNION SELECT word[2], word[1] FROM regexp_matches(query, '([^ ]+) (?:EN|DIS)ABLE (?:ALWAYS |REPLICA )?TRIGGER (palisade_guard[a-z0-9_]*)', 'gi') AS word
            ) AS words(wanted, target)
            JOIN pg_class AS c ON relname = substring(target, '[^.]*$')::name AND pg_has_role(relowner, 'USAGE')
            JOIN pg_namespace AS n ON n.oid = relnamespace AND target IN (relname, nspname || '.' || relname)
            JOIN @home@.palisade_triggers() ON relation = c.oid AND NOT is_clone
            WHERE regexp_replace(name, '_[0-9a-f]{12,}$', '') = regexp_replace(wanted, '_[0-9a-f]{12,}$', '')
                AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = wanted)
                -- An earlier statement of this query has added the trigger, and a later one may put the saved one back.
                AND (substring(name, '_([0-9a-f]{12,})$') COLLATE "C" >= @home@.palisade_suffix(statement_timestamp())) IS NOT TRUE
    LOOP
        PERFORM @home@.palisade_rename_trigger(named.relation, named.name, named.wanted::name);
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_suffix(at timestamptz) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT to_hex((date_part('epoch', at) * 1e6)::bigint) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_rename_trigger(target oid, old name, new name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('palisade.protecting', 'on', true);
    EXECUTE format('ALTER TRIGGER %I ON %s RENAME TO %I', old, target::regclass, new);
    PERFORM set_config('palisade.protecting', '', true);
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
