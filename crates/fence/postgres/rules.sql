-- ## Stores the rules

CREATE OR REPLACE FUNCTION @home@.palisade_texts(list jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE AS
$$ SELECT ARRAY(SELECT jsonb_array_elements_text(list)) $$;

-- Returns a rule as the argument of its triggers. It depends on the table of the rules, so a migration can't drop that by mistake.
CREATE OR REPLACE FUNCTION @home@.palisade_argument(rule @home@.palisade_rules) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object('cluster', rule.cluster, 'locks', rule.locks, 'roles', array_remove(rule.roles, ''))
        || CASE WHEN '' = ANY (rule.roles) THEN jsonb_build_object('reports', format('%I.%I', rule.schema_name, rule.table_name)) ELSE '{}' END
$$;

-- Lists the rules with their tables, or only those for some table names. `relation` is NULL if no table has the name now.
CREATE OR REPLACE FUNCTION @home@.palisade_stored_rules(names name[] DEFAULT NULL)
RETURNS TABLE (schema_name name, table_name name, relation oid, rule jsonb, is_ddl_fenced boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- Without this, a lost table would make all DDL fail.
    IF to_regclass('@home@.palisade_rules') IS NOT NULL THEN
        RETURN QUERY SELECT r.schema_name, r.table_name,
                (SELECT c.oid FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
                    WHERE nspname = r.schema_name AND relname = r.table_name AND relkind IN ('r', 'p')),
                @home@.palisade_argument(r), r.is_ddl_fenced
            FROM @home@.palisade_rules AS r WHERE names IS NULL OR r.table_name IN (SELECT unnest(names));
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_rules_of(tables oid[]) RETURNS TABLE (schema_name name, table_name name, relation oid, rule jsonb)
LANGUAGE sql STABLE AS $$
    SELECT schema_name, table_name, relation, rule
        FROM @home@.palisade_stored_rules(ARRAY(SELECT relname FROM pg_class WHERE oid = ANY (tables))) WHERE relation = ANY (tables)
$$;

-- Stores the rule for a name, or removes it if it is NULL. Its roles may then claim, unless it was only adopted.
CREATE OR REPLACE FUNCTION @home@.palisade_store_rule(of_schema name, of_table name, rule jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    is_off_allowed boolean := current_setting('fsync') = 'off' AND @home@.palisade_allows_fsync_off();
BEGIN
    IF NOT pg_has_role((SELECT proowner FROM pg_proc WHERE oid = '@home@.palisade_store_own_rule(name, name, jsonb)'::regprocedure), 'USAGE')
    THEN
        PERFORM @home@.palisade_store_own_rule(of_schema, of_table, rule);
        RETURN;
    END IF;
    -- Two grants on one table at the same time would fail.
    PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));
    DELETE FROM @home@.palisade_rules WHERE schema_name = of_schema AND table_name = of_table;
    IF rule IS NOT NULL THEN
        INSERT INTO @home@.palisade_rules VALUES (of_schema, of_table, rule->>'cluster', @home@.palisade_texts(rule->'locks'),
            @home@.palisade_texts(rule->'roles') || ARRAY(SELECT '' WHERE rule->'reports' IS NOT NULL), @home@.palisade_is_ddl_fenced(),
            is_off_allowed);
        PERFORM @home@.palisade_grant_claims(c.oid::regclass, @home@.palisade_texts(rule->'roles'))
            FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
            WHERE nspname = of_schema AND relname = of_table AND rule->'is_adopted' IS NULL;
    END IF;
END
$$;

-- Does the same for a role that may claim and that owns the table. It may also remove the rule of a table that it could create.
CREATE OR REPLACE FUNCTION @home@.palisade_store_own_rule(of_schema name, of_table name, rule jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller name := @home@.palisade_caller();
    place oid := to_regnamespace(quote_ident(of_schema));
    owner oid := (SELECT relowner FROM pg_class WHERE relnamespace = place AND relname = of_table);
BEGIN
    PERFORM @home@.palisade_require_claimer(caller);
    IF NOT coalesce(pg_has_role(caller, owner, 'USAGE'), rule IS NULL AND has_schema_privilege(caller, place, 'CREATE') IS NOT FALSE) THEN
        RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %I', of_table);
    END IF;
    PERFORM @home@.palisade_store_rule(of_schema, of_table, rule);
END
$$;

-- Stores the rules that only triggers have, after an upgrade or after the restore of a schema without its data. A table that was
-- renamed gets none, because tools use the names of their backups again.
CREATE OR REPLACE FUNCTION @home@.palisade_adopt_rules() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    stray record;
BEGIN
    FOR stray IN
        SELECT nspname, relname, arguments FROM @home@.palisade_roots(NULL::oid[])
            JOIN pg_class AS c ON c.oid = root JOIN pg_namespace AS n ON n.oid = relnamespace
            WHERE is_strict AND relpersistence <> 't' AND arguments[1] NOT IN (SELECT rule::text FROM @home@.palisade_stored_rules(NULL::name[]))
                -- Anybody can give an own table such a trigger.
                AND @home@.palisade_marks_of(pg_get_userbyid(relowner)) IS NOT NULL
    LOOP
        -- The first row would stop a subscriber that lacks the table.
        EXIT WHEN @home@.palisade_is_replicated('@home@.palisade_rules'::regclass);
        BEGIN
            PERFORM @home@.palisade_store_rule(stray.nspname, stray.relname, stray.arguments[1]::jsonb || '{"is_adopted": true}');
            PERFORM @home@.palisade_set_counters();
        EXCEPTION WHEN insufficient_privilege OR data_exception OR not_null_violation THEN
            RAISE NOTICE 'palisade: could not store the rule of %: %', stray.relname, SQLERRM;
        END;
    END LOOP;
END
$$;
