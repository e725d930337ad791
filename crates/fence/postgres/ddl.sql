-- ## Decides which DDL needs a token
--
-- A connection with a stale token may run no DDL. Otherwise a statement needs a token only if it destroys or replaces protected
-- data. PostgreSQL doesn't say what an ALTER has done, so this compares the tables before and after it.

-- It is STABLE, so its queries and its STABLE functions see the catalog as it was before the statement. The others see the result.
-- PostgreSQL doesn't promise that, so tests/suites/sql has a test for it.
CREATE OR REPLACE FUNCTION @home@.palisade_check_ddl() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    changed oid[];
    locked oid[];
    before jsonb;
BEGIN
    IF current_setting('palisade.protecting', true) = 'on' THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        PERFORM @home@.palisade_check_connection(false);
        PERFORM @home@.palisade_check_detach() WHERE TG_TAG = 'ALTER TABLE' AND right(current_query(), 4000) ILIKE '%concurrently%';
    ELSIF TG_EVENT = 'sql_drop' THEN
        -- `pg_restore --clean` takes the fence apart. The event triggers would fail on the missing parts, so they go first.
        PERFORM @home@.palisade_drop_events(NULL::regnamespace) FROM pg_event_trigger_dropped_objects()
            WHERE object_identity = 'palisade_changes on @home@.palisade_marks' AND object_type = 'trigger';
        PERFORM @home@.palisade_check_dropped_catalog(), @home@.palisade_check_drops(TG_TAG);
    ELSIF TG_EVENT = 'table_rewrite' THEN
        -- This reason is a new type or USING. The others keep the values.
        PERFORM @home@.palisade_check_change(id::regclass::text, TG_TAG, @home@.palisade_rule_of(id))
            FROM pg_event_trigger_table_rewrite_oid() AS id WHERE pg_event_trigger_table_rewrite_reason() & 4 = 4;
    ELSE
        PERFORM @home@.palisade_check_connection(true), set_config('palisade.changed', '', true), set_config('palisade.freed', '', true);
        changed := @home@.palisade_changed_tables();
        IF changed <> '{}' AND TG_TAG ^@ 'ALTER' THEN
            locked := @home@.palisade_locked_tables('AccessExclusiveLock');
            before := @home@.palisade_describe(changed, @home@.palisade_present_parents(changed), locked);
            PERFORM @home@.palisade_check_alter(TG_TAG, changed, before, locked) WHERE before IS NOT NULL;
        END IF;
        PERFORM @home@.palisade_check_newcomers(TG_TAG, changed) WHERE changed <> '{}';
    END IF;
END
$$;

-- Returns the rule of a table's strict triggers, or NULL.
CREATE OR REPLACE FUNCTION @home@.palisade_rule_of(target oid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT arguments[1] FROM @home@.palisade_triggers() WHERE relation = target AND is_strict ORDER BY is_for_rows LIMIT 1);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_change(target text, tag text, rule text) RETURNS void LANGUAGE sql STRICT AS
$$ SELECT @home@.palisade_check_rule(format('%s with %s', target, tag), rule::jsonb) $$;

-- Checks the tokens of the connection. A token without a mark belongs to another database.
CREATE OR REPLACE FUNCTION @home@.palisade_check_connection(is_end boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    holds text := set_config('palisade.hold', NULL, true);
BEGIN
    IF holds <> '' AND is_end THEN
        PERFORM @home@.palisade_token_for('{}'::jsonb);
    ELSIF holds <> '' THEN
        -- At the start, this only reads, because DROP INDEX CONCURRENTLY fails in a transaction that has locked a row.
        PERFORM @home@.palisade_reject_connection(cluster, lock, slot, token, mark)
            FROM @home@.palisade_holds(holds) JOIN @home@.palisade_marks USING (cluster, lock, slot) WHERE token < mark;
    END IF;
END
$$;

-- Returns what a table may lose only with a token.
CREATE OR REPLACE FUNCTION @home@.palisade_shape(target oid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT jsonb_strip_nulls(jsonb_build_object('name', format('%I.%I', nspname, relname),
            'is_logged', nullif(relpersistence = 'p', false),
            'columns', ARRAY(SELECT concat_ws(' ', attnum, atttypid, atttypmod, attname) FROM pg_attribute
                WHERE attrelid = target AND attnum > 0 AND NOT attisdropped)))
        FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace WHERE c.oid = target);
END
$$;

-- Lists the relations that this transaction has locked in a mode, or in any for NULL. A statement has changed no others.
CREATE OR REPLACE FUNCTION @home@.palisade_locked_tables(wanted text) RETURNS oid[] LANGUAGE sql AS $$
    SELECT ARRAY(SELECT DISTINCT relation FROM pg_locks WHERE pid = pg_backend_pid() AND relation >= 16384 AND mode = coalesce(wanted, mode))
$$;

-- Returns the parents that tables have after the statement.
CREATE OR REPLACE FUNCTION @home@.palisade_present_parents(tables oid[]) RETURNS oid[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(SELECT DISTINCT parent FROM unnest(tables) AS id, @home@.palisade_parents(id) AS parent);
END
$$;

-- Describes the strictly protected ones among changed tables and their parents, by their OIDs. Returns NULL if there is none.
CREATE OR REPLACE FUNCTION @home@.palisade_describe(changed oid[], new_parents oid[], locked oid[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    parents oid[] := new_parents || ARRAY(SELECT DISTINCT parent FROM unnest(changed) AS id, @home@.palisade_parents(id) AS parent);
BEGIN
    RETURN (WITH protected AS (
            SELECT DISTINCT ON (relation) relation AS id, arguments[1] AS rule FROM @home@.palisade_triggers()
                WHERE relation = ANY (changed || parents) AND is_strict ORDER BY relation, is_for_rows
        ), covered AS (
            -- These have changed only together with their parent, and there can be thousands.
            SELECT id, rule FROM protected, @home@.palisade_parents(id) AS parent
                WHERE parent IN (SELECT unnest(changed)) AND (parent, rule) IN (TABLE protected)
        )
        SELECT jsonb_object_agg(id, jsonb_build_object('rule', rule, 'shape', @home@.palisade_shape(id),
                'children', ARRAY(SELECT child FROM unnest(locked) AS child, @home@.palisade_parents(child) AS parent WHERE parent = id)))
            FROM (TABLE protected EXCEPT TABLE covered) AS described);
END
$$;

-- A query could run the code of the table's owner, so this looks at the files. Deleted rows count until a VACUUM.
CREATE OR REPLACE FUNCTION @home@.palisade_is_filled(target oid) RETURNS boolean LANGUAGE sql AS $$
    SELECT EXISTS (SELECT FROM pg_class WHERE oid = ANY (ARRAY(SELECT @home@.palisade_family(target::regclass)::oid)) AND relkind = 'f')
        OR EXISTS (SELECT FROM @home@.palisade_family(target::regclass) AS member WHERE pg_relation_size(member) > 0)
$$;

-- DETACH PARTITION CONCURRENTLY commits before it ends, so only a refusal at its start changes nothing. PostgreSQL doesn't name
-- the table there, so this reads the query, in which the statement is alone. If the name has several meanings, it gets through.
CREATE OR REPLACE FUNCTION @home@.palisade_check_detach() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    query text := regexp_replace(current_query(), E'("[^"]*")|--[^\\n]*|/[*]([^*]|[*]+[^*/])*[*]+/', E'\\1 ', 'g');
    named text[] := parse_ident(substring(query, E'(?i)\\mDETACH\\s+PARTITION\\M([^;'']+)\\mCONCURRENTLY[\\s;]*$'), false);
    last int := cardinality(named);
    partition oid;
BEGIN
    FOR partition IN
        SELECT min(c.oid) FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace JOIN pg_inherits ON inhrelid = c.oid
            WHERE relname = named[last]::name AND nspname = coalesce(named[last - 1]::name, nspname)
            HAVING every(@home@.palisade_rule_of(inhparent) IS NOT NULL) AND count(DISTINCT @home@.palisade_rule_of(inhparent)) = 1
    LOOP
        PERFORM @home@.palisade_check_change(partition::regclass::text, 'ALTER TABLE', @home@.palisade_rule_of(partition))
            WHERE @home@.palisade_is_filled(partition);
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_drops(tag text) RETURNS void LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A table may have been rebuilt while the statement waited for it, so the name counts too.
    PERFORM @home@.palisade_check_change(object_identity, tag, coalesce(@home@.palisade_rule_of(objid),
            (SELECT rule::text FROM @home@.palisade_stored_rules(address_names[2:2]::name[]) AS r WHERE r.schema_name = address_names[1])))
        FROM pg_event_trigger_dropped_objects() WHERE object_type IN ('table', 'table column', 'foreign table') AND NOT is_temporary;
    PERFORM set_config('palisade.stripped', array_agg(c.oid)::text, true)
        FROM pg_event_trigger_dropped_objects() JOIN pg_namespace AS n ON nspname = address_names[1]
            JOIN pg_class AS c ON relnamespace = n.oid AND relname = address_names[2]
        WHERE tag = 'DROP TRIGGER' AND address_names[3] ^@ 'palisade_';
END
$$;

-- Lists the tables that a statement has created or changed, with the children that it can have changed.
CREATE OR REPLACE FUNCTION @home@.palisade_changed_tables() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    command record;
    named oid[] := coalesce(nullif(current_setting('palisade.stripped', true), ''), '{}');
    altered oid[] := '{}';
BEGIN
    FOR command IN SELECT objid, object_type, command_tag FROM pg_event_trigger_ddl_commands()
        WHERE command_tag ~ '^(CREATE|ALTER|SELECT)' AND schema_name IS DISTINCT FROM 'pg_temp'
    LOOP
        named := named || CASE
            WHEN command.object_type ~ '^(foreign )?table( column)?$' THEN ARRAY[command.objid]
            WHEN command.object_type = 'trigger' THEN ARRAY(SELECT tgrelid FROM pg_trigger WHERE oid = command.objid)
            WHEN command.object_type = 'schema' THEN ARRAY(SELECT oid FROM pg_class WHERE relnamespace = command.objid AND relkind IN ('r', 'p'))
            WHEN command.object_type ^@ 'composite type'
                THEN ARRAY(SELECT c.oid FROM pg_class AS c JOIN pg_type AS t ON t.oid = reloftype WHERE typrelid = command.objid)
        END;
        altered := altered || ARRAY(SELECT command.objid WHERE command.command_tag = 'ALTER TABLE');
        PERFORM @home@.palisade_check_schema(command.objid) WHERE command.object_type = 'schema';
    END LOOP;
    PERFORM @home@.palisade_check_catalog(named, false);
    -- If a table has the triggers of its rule already, ATTACH and DETACH concern only the children that they have locked.
    altered := ARRAY(SELECT id FROM unnest(altered) AS id, @home@.palisade_rule_of(id) AS own
        WHERE own = ALL (SELECT rule::text FROM @home@.palisade_rules_of(ARRAY[id])) AND own IS NOT NULL);
    IF altered <> '{}' THEN
        named := ARRAY(SELECT unnest(named) EXCEPT SELECT unnest(altered)) || ARRAY(SELECT child
            FROM unnest(@home@.palisade_locked_tables(NULL::text)) AS child, @home@.palisade_parents(child) AS parent WHERE parent = ANY (altered));
    END IF;
    RETURN ARRAY(SELECT @home@.palisade_family(item::regclass)::oid FROM unnest(named) AS item UNION SELECT unnest(altered));
END
$$;

-- Compares tables with their earlier description. It leaves the detached empty ones for palisade_protect_children.
CREATE OR REPLACE FUNCTION @home@.palisade_check_alter(tag text, changed oid[], before jsonb, locked oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    moved record;
BEGIN
    PERFORM @home@.palisade_check_change(value->'shape'->>'name', tag, value->>'rule') FROM jsonb_each(before)
        WHERE key::oid = ANY (changed) AND NOT @home@.palisade_shape(key::oid) @> (value->'shape');
    -- These children have joined or left. Other transactions may have moved further ones meanwhile, but this one has locked its own.
    FOR moved IN
        SELECT parent, child, is_now IS NULL AS has_left
            FROM (SELECT key::oid, id::oid, true FROM jsonb_each(before), jsonb_array_elements_text(value->'children') AS id)
                    AS earlier(parent, child, was)
                FULL JOIN (SELECT parent, child, true FROM unnest(locked) AS child, @home@.palisade_parents(child) AS parent
                    WHERE before->parent::text IS NOT NULL) AS later(parent, child, is_now) USING (parent, child)
            WHERE was IS DISTINCT FROM is_now AND ARRAY[parent, child] && changed
    LOOP
        IF @home@.palisade_is_filled(moved.child) THEN
            PERFORM @home@.palisade_check_change(moved.parent::regclass::text, tag, before->moved.parent::text->>'rule');
        ELSIF moved.has_left THEN
            PERFORM set_config('palisade.freed', ARRAY[moved.child]::text, true);
        END IF;
    END LOOP;
END
$$;

-- A filled table that comes under a rule replaces data. This leaves the protected tables for palisade_protect_children.
CREATE OR REPLACE FUNCTION @home@.palisade_check_newcomers(tag text, changed oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    protection record;
BEGIN
    FOR protection IN SELECT * FROM @home@.palisade_roots(changed) LOOP
        PERFORM @home@.palisade_check_change(member::text, tag, protection.arguments[1])
            FROM @home@.palisade_lacking(protection.root, protection.arguments, true, changed)
            WHERE protection.is_strict AND tag NOT LIKE '% TRIGGER' AND NOT for_rows
                AND @home@.palisade_is_filled(member::oid);
        PERFORM set_config('palisade.changed', changed::text, true);
    END LOOP;
END
$$;
