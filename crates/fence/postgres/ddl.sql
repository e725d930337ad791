-- ## Decides which DDL needs a token
--
-- A connection with a stale token may run no DDL. Otherwise a statement needs a token only if it destroys or replaces protected
-- data. PostgreSQL doesn't say what an ALTER has done, so this compares the tables before and after it.

CREATE OR REPLACE FUNCTION @home@.palisade_check_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    stack text;
    memory text;
    before jsonb;
BEGIN
    IF current_setting('palisade.protecting', true) = 'on' THEN
        RETURN;
    END IF;
    -- A statement can run further ones, so each depth has its own setting.
    GET DIAGNOSTICS stack = PG_CONTEXT;
    memory := format('palisade.before_%s_%s', '@home@'::regnamespace::oid, cardinality(string_to_array(stack, chr(10))));
    before := coalesce(nullif(current_setting(memory, true), ''), '{}');
    IF TG_EVENT = 'ddl_command_start' THEN
        PERFORM @home@.palisade_check_connection(false);
        before := CASE WHEN TG_TAG ~ '^(ALTER|DROP) ' THEN @home@.palisade_describe(TG_TAG ^@ 'ALTER') ELSE '{}' END;
        PERFORM set_config(memory, before::text, true);
        PERFORM @home@.palisade_check_detach(before) WHERE TG_TAG = 'ALTER TABLE';
    ELSIF TG_EVENT = 'sql_drop' THEN
        PERFORM @home@.palisade_check_drops(TG_TAG, before);
    ELSIF TG_EVENT = 'table_rewrite' THEN
        -- This reason is a new type or USING. The others keep the values.
        PERFORM @home@.palisade_check_change(pg_event_trigger_table_rewrite_oid()::regclass::text, TG_TAG, arguments[1])
            FROM @home@.palisade_triggers()
            WHERE relation = pg_event_trigger_table_rewrite_oid() AND is_strict AND pg_event_trigger_table_rewrite_reason() & 4 = 4;
    ELSE
        PERFORM set_config(memory, '', true), @home@.palisade_check_connection(true);
        PERFORM @home@.palisade_check_result(TG_TAG, before);
    END IF;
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
    RETURN (SELECT jsonb_strip_nulls(jsonb_build_object('name', target::regclass::text, 'is_logged', nullif(relpersistence = 'p', false),
            'columns', ARRAY(SELECT concat_ws(' ', attnum, atttypid, atttypmod, attname) FROM pg_attribute
                WHERE attrelid = target AND attnum > 0 AND NOT attisdropped)))
        FROM pg_class WHERE oid = target);
END
$$;

-- Returns the strictly protected tables by their OIDs, each with its rule.
CREATE OR REPLACE FUNCTION @home@.palisade_describe(with_shapes boolean) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT coalesce(jsonb_object_agg(relation, jsonb_build_object('rule', rule,
            'shape', CASE WHEN with_shapes THEN @home@.palisade_shape(relation) END,
            'children', ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = relation AND with_shapes))), '{}')
        FROM (SELECT DISTINCT ON (relation) relation, arguments[1] AS rule FROM @home@.palisade_triggers()
            WHERE is_strict ORDER BY relation, is_for_rows) AS protected);
END
$$;

-- A query could run the code of the table's owner, so this looks at the files. Deleted rows count until a VACUUM.
CREATE OR REPLACE FUNCTION @home@.palisade_is_filled(target oid) RETURNS boolean LANGUAGE sql AS $$
    SELECT EXISTS (SELECT FROM pg_class WHERE oid = ANY (ARRAY(SELECT @home@.palisade_family(target::regclass)::oid)) AND relkind = 'f')
        OR EXISTS (SELECT FROM @home@.palisade_family(target::regclass) AS member WHERE pg_relation_size(member) > 0)
$$;

-- DETACH PARTITION CONCURRENTLY commits before it ends, so only a refusal at its start changes nothing. It is alone in its query.
CREATE OR REPLACE FUNCTION @home@.palisade_check_detach(before jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    query text := regexp_replace(current_query(), E'("[^"]*")|--[^\\n]*|/[*]([^*]|[*]+[^*/])*[*]+/', E'\\1 ', 'g');
    named text[] := parse_ident(substring(query, E'(?i)\\mDETACH\\s+PARTITION\\M([^;'']+)\\mCONCURRENTLY[\\s;]*$'), false);
    last int := cardinality(named);
    partition oid;
BEGIN
    FOR partition IN
        SELECT c.oid FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace JOIN pg_inherits ON inhrelid = c.oid
            WHERE relname = named[last]::name AND nspname = coalesce(named[last - 1]::name, nspname)
                AND jsonb_exists(before, inhparent::text)
    LOOP
        PERFORM @home@.palisade_check_change(partition::regclass::text, 'ALTER TABLE', before->partition::text->>'rule')
            WHERE @home@.palisade_is_filled(partition);
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_drops(tag text, before jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- A table may have been rebuilt while the statement waited for it, so the name counts too.
    PERFORM @home@.palisade_check_change(object_identity, tag, coalesce(rule::text, before->objid::text->>'rule'))
        FROM pg_event_trigger_dropped_objects() AS dropped
            LEFT JOIN @home@.palisade_stored_rules() AS r ON r.schema_name = address_names[1] AND table_name = address_names[2]
        WHERE object_type IN ('table', 'table column', 'foreign table');
    PERFORM set_config('palisade.stripped', array_agg(c.oid)::text, true)
        FROM pg_event_trigger_dropped_objects() JOIN pg_namespace AS n ON nspname = address_names[1]
            JOIN pg_class AS c ON relnamespace = n.oid AND relname = address_names[2]
        WHERE tag = 'DROP TRIGGER' AND address_names[3] ^@ 'palisade_';
END
$$;

-- Lists the tables that a statement has created or changed, with their children.
CREATE OR REPLACE FUNCTION @home@.palisade_changed_tables() RETURNS oid[] LANGUAGE plpgsql AS $$
DECLARE
    command record;
    named oid[] := coalesce(nullif(current_setting('palisade.stripped', true), ''), '{}');
BEGIN
    FOR command IN SELECT objid, object_type FROM pg_event_trigger_ddl_commands() WHERE command_tag ~ '^(CREATE|ALTER|SELECT)' LOOP
        named := named || CASE
            WHEN command.object_type ~ '^(foreign )?table( column)?$' THEN ARRAY[command.objid]
            WHEN command.object_type = 'trigger' THEN ARRAY(SELECT tgrelid FROM pg_trigger WHERE oid = command.objid)
            WHEN command.object_type = 'schema' THEN ARRAY(SELECT oid FROM pg_class WHERE relnamespace = command.objid AND relkind IN ('r', 'p'))
            WHEN command.object_type ^@ 'composite type'
                THEN ARRAY(SELECT c.oid FROM pg_class AS c JOIN pg_type AS t ON t.oid = reloftype WHERE typrelid = command.objid)
        END;
    END LOOP;
    RETURN ARRAY(SELECT DISTINCT @home@.palisade_family(item::regclass) FROM unnest(named) AS item);
END
$$;

-- Checks a statement at its end, and leaves the tables that need other triggers for palisade_protect_children.
CREATE OR REPLACE FUNCTION @home@.palisade_check_result(tag text, before jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    changed oid[] := @home@.palisade_changed_tables();
    item record;
    freed oid[] := '{}';
BEGIN
    IF tag ^@ 'ALTER' THEN
        PERFORM @home@.palisade_check_change(value->'shape'->>'name', tag, value->>'rule')
            FROM unnest(changed) AS id JOIN jsonb_each(before) ON key::oid = id
            WHERE NOT @home@.palisade_shape(id) @> (value->'shape');
        FOR item IN SELECT * FROM @home@.palisade_moved_children(before, changed) LOOP
            IF @home@.palisade_is_filled(item.child) THEN
                PERFORM @home@.palisade_check_change(item.parent::regclass::text, tag, before->item.parent::text->>'rule');
            ELSIF item.has_left THEN
                freed := freed || item.child;
            END IF;
        END LOOP;
    END IF;
    FOR item IN SELECT * FROM @home@.palisade_roots_of(changed) LOOP
        -- A filled table that comes under a rule replaces data.
        PERFORM @home@.palisade_check_change(member::text, tag, item.arguments[1])
            FROM @home@.palisade_missing(item.root, item.arguments, true)
            WHERE item.is_strict AND tag NOT LIKE '% TRIGGER' AND NOT for_rows AND member = ANY (changed)
                AND @home@.palisade_is_filled(member::oid);
    END LOOP;
    PERFORM set_config('palisade.changed', CASE WHEN FOUND THEN changed::text ELSE '' END, true),
        set_config('palisade.freed', freed::text, true);
END
$$;

-- Lists the children that have joined or left a protected table.
CREATE OR REPLACE FUNCTION @home@.palisade_moved_children(before jsonb, changed oid[])
RETURNS TABLE (parent oid, child oid, has_left boolean) LANGUAGE sql STABLE AS $$
    SELECT parent, child, is_now IS NULL
        FROM (SELECT key::oid, id::oid, true FROM jsonb_each(before), jsonb_array_elements_text(value->'children') AS id)
                AS earlier(parent, child, was)
            FULL JOIN (SELECT inhparent, inhrelid, true FROM pg_inherits WHERE jsonb_exists(before, inhparent::text))
                AS later(parent, child, is_now) USING (parent, child)
        -- Other transactions may have changed further tables meanwhile. This one has a lock on those that it has moved.
        WHERE was IS DISTINCT FROM is_now AND ARRAY[parent, child] && changed
            AND child IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
$$;

-- Lists the roots among these tables and their ancestors.
CREATE OR REPLACE FUNCTION @home@.palisade_roots_of(tables oid[]) RETURNS TABLE (root regclass, arguments text[], is_strict boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    ancestors oid[] := ARRAY(WITH RECURSIVE up(id) AS (
        SELECT unnest(tables) UNION SELECT inhparent FROM pg_inherits JOIN up ON inhrelid = id) TABLE up);
BEGIN
    -- Most DDL is for other tables, and shouldn't pay for the whole list.
    IF ancestors <> '{}' AND (EXISTS (SELECT FROM @home@.palisade_triggers() WHERE relation = ANY (ancestors))
        OR EXISTS (SELECT FROM @home@.palisade_stored_rules() WHERE relation = ANY (ancestors))) THEN
        RETURN QUERY SELECT r.root, r.arguments, r.is_strict FROM @home@.palisade_roots() AS r WHERE r.root = ANY (ancestors);
    END IF;
END
$$;
