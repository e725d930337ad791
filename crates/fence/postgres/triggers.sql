-- ## Compares the triggers of tables with their rules
--
-- A root is a table with a protection of its own, and its members are itself and the children that share it. The protection of
-- palisade_fence is strict. That of palisade_protect has no stored rule, doesn't cover DDL, and can be disabled.
--
-- The planner overrates these small queries of the catalog. Without their settings, it would scan, compile and plan in each call.

-- Unlike a join, this stays fast if the statistics of the catalog are old.
CREATE OR REPLACE FUNCTION @home@.palisade_children(parent oid) RETURNS SETOF oid LANGUAGE sql STABLE AS
$$ SELECT inhrelid FROM pg_inherits WHERE inhparent = parent OFFSET 0 $$;

CREATE OR REPLACE FUNCTION @home@.palisade_parents(child oid) RETURNS SETOF oid LANGUAGE sql STABLE AS
$$ SELECT inhparent FROM pg_inherits WHERE inhrelid = child OFFSET 0 $$;

-- Lists a table with its partitions and child tables. Children come first.
CREATE OR REPLACE FUNCTION @home@.palisade_family(target regclass) RETURNS SETOF regclass
LANGUAGE plpgsql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY WITH RECURSIVE family(relation, depth) AS (
        SELECT target::oid, 0 UNION SELECT child, depth + 1 FROM family, @home@.palisade_children(relation) AS child
    )
    SELECT relation::regclass FROM family GROUP BY relation ORDER BY max(depth) DESC;
END
$$;

-- Splits pg_trigger.tgargs, where a zero byte ends each argument.
CREATE OR REPLACE FUNCTION @home@.palisade_split(packed bytea) RETURNS text[] LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    arguments pg_catalog.text[] := '{}';
    ends int;
BEGIN
    LOOP
        ends := position(decode('00', 'hex') IN packed);
        EXIT WHEN ends = 0;
        arguments := arguments || convert_from(substr(packed, 1, ends - 1), getdatabaseencoding());
        packed := substr(packed, ends + 1);
    END LOOP;
    RETURN arguments;
END
$$;

-- A trigger that an event trigger has added has a suffix; see events.sql.
CREATE OR REPLACE FUNCTION @home@.palisade_is_own_name(trigger name) RETURNS boolean LANGUAGE sql IMMUTABLE AS
$$ SELECT trigger ~ '^palisade_(guard(_rows|_partitions)?(_[0-9a-f]{12,})?|statements|rows)$' $$;

-- Lists tables with their ancestors.
CREATE OR REPLACE FUNCTION @home@.palisade_ancestors(tables oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(WITH RECURSIVE up(id) AS (
        SELECT unnest(tables) UNION SELECT parent FROM up, @home@.palisade_parents(id) AS parent) TABLE up);
END
$$;

-- Lists the triggers that these functions or their earlier versions have made. Of a strict one's arguments, it has only the rule.
CREATE OR REPLACE FUNCTION @home@.palisade_triggers() RETURNS TABLE (
    relation oid, name name, function oid, arguments text[], is_strict boolean, is_for_rows boolean, is_clone boolean, mode "char"
) LANGUAGE sql STABLE AS $$
    SELECT tgrelid, tgname, tgfoid, (@home@.palisade_split(tgargs))[1 : CASE WHEN is_guard THEN 1 ELSE tgnargs END], is_guard,
            tgtype & 1 = 1, tgparentid <> 0, tgenabled
        FROM (SELECT *, tgfoid = ANY (ARRAY(SELECT oid FROM pg_proc WHERE proname = 'palisade_guard')) AS is_guard FROM pg_trigger) AS t
        WHERE tgname ^@ 'palisade_' AND @home@.palisade_is_own_name(tgname)
            AND tgfoid = ANY (ARRAY(SELECT oid FROM pg_proc
                WHERE proname IN ('palisade_guard', 'palisade_require') AND pronamespace = ANY (@home@.palisade_schemas())))
$$;

-- Lists the roots among tables and their ancestors, or all roots for NULL. They have a stored rule, or triggers that no parent has.
CREATE OR REPLACE FUNCTION @home@.palisade_roots(tables oid[])
RETURNS TABLE (root regclass, arguments text[], is_strict boolean, is_stored boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
    IF tables IS NULL THEN
        tables := ARRAY(SELECT relation FROM @home@.palisade_triggers()
            UNION SELECT relation FROM @home@.palisade_stored_rules(NULL::name[]));
    END IF;
    tables := @home@.palisade_ancestors(tables);
    RETURN QUERY WITH found AS (
        SELECT relation, ARRAY[rule::text] AS arguments, true AS is_strict, true AS is_stored FROM @home@.palisade_rules_of(tables)
        UNION SELECT relation, arguments, is_strict, false FROM @home@.palisade_triggers() WHERE relation = ANY (tables) AND NOT is_clone
    )
    SELECT DISTINCT ON (relation, is_strict) relation::regclass, arguments, is_strict, is_stored
        FROM found WHERE is_stored OR (SELECT bool_or((parent, arguments, is_strict) IN (SELECT relation, arguments, is_strict FROM found))
            FROM @home@.palisade_parents(relation) AS parent) IS NOT TRUE
        ORDER BY relation, is_strict, is_stored DESC;
END
$$;

-- Lists the members of a root that need a further trigger for a protection. If `among` isn't NULL, it looks only at those tables.
CREATE OR REPLACE FUNCTION @home@.palisade_lacking(root regclass, wanted text[], strictly boolean, among oid[])
RETURNS TABLE (member regclass, kind "char", for_rows boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    -- Without event triggers, nobody would notice that a table has become a partition.
    all_need_rows boolean := NOT strictly OR NOT @home@.palisade_is_ddl_fenced();
    candidates oid[] := coalesce(among, ARRAY(SELECT @home@.palisade_family(root)::oid));
    related oid[] := @home@.palisade_ancestors(candidates);
BEGIN
    RETURN QUERY WITH RECURSIVE existing AS MATERIALIZED (
        SELECT * FROM @home@.palisade_triggers() WHERE relation = ANY (related)
    ), stored AS (
        SELECT relation AS oid FROM @home@.palisade_rules_of(related)
    ), paths(id, top) AS (
        -- A table with another protection ends the way to the root.
        SELECT id, id FROM unnest(candidates) AS id UNION SELECT id, parent FROM paths, @home@.palisade_parents(top) AS parent
            WHERE top NOT IN (SELECT relation FROM existing WHERE arguments <> wanted AND NOT is_clone AND is_strict >= strictly)
                AND top NOT IN (SELECT oid FROM stored)
    ), members AS (
        SELECT id FROM paths WHERE top = root
    )
    -- A statement trigger fires only for the table that the statement names, and a row trigger misses TRUNCATE.
    SELECT id::regclass, relkind, each_row FROM members JOIN pg_class AS c ON c.oid = id, unnest('{f, t}'::boolean[]) AS each_row
        WHERE (id, each_row) NOT IN (SELECT relation, is_for_rows FROM existing WHERE arguments = wanted) AND CASE
            WHEN NOT each_row THEN relkind <> 'f'
            -- PostgreSQL copies this one to all partitions. On a detached table, it would be in the way of the next ATTACH.
            WHEN relkind = 'p' THEN id = root AND (NOT strictly OR id IN (SELECT oid FROM stored))
            ELSE all_need_rows OR EXISTS (SELECT FROM pg_inherits WHERE inhrelid = id) OR EXISTS (
                SELECT FROM pg_constraint WHERE conrelid = id AND concat(confdeltype, confupdtype) ~ '[cnd]') END;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_creation(
    member regclass, kind "char", for_rows boolean, function regproc, arguments text[], strictly boolean, suffix text
) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key text := @home@.palisade_rule_key(arguments[1]);
    call text;
BEGIN
    IF strictly THEN
        BEGIN
            arguments := arguments || key || @home@.palisade_texts(arguments[1]::jsonb->'roles');
        EXCEPTION WHEN data_exception THEN
            -- One faulty trigger that somebody has made by hand must not break the list of all protections.
            NULL;
        END;
    END IF;
    call := format('%s(%s)', function, (SELECT string_agg(quote_literal(word), ', ') FROM unnest(arguments) AS word));
    IF NOT for_rows THEN
        RETURN format('CREATE TRIGGER %s BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT EXECUTE FUNCTION %s',
            CASE WHEN strictly THEN 'palisade_guard' || suffix ELSE 'palisade_statements' END, member, call);
    ELSIF NOT strictly THEN
        RETURN format('CREATE TRIGGER palisade_rows BEFORE INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION %s', member, call);
    END IF;
    -- With BEFORE, PostgreSQL would lock each row first, and COPY would insert the rows one by one.
    RETURN format($sql$CREATE TRIGGER %s AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW
            WHEN ((current_setting('palisade.passed', true) LIKE %L) IS NOT TRUE) EXECUTE FUNCTION %s$sql$,
        CASE kind WHEN 'p' THEN 'palisade_guard_partitions' ELSE 'palisade_guard_rows' END || suffix, member,
        '%/@home@' || key || '%', call);
END
$$;

-- Lists the statements that the members of a root need for a protection. After those of one step, the list must be made again.
-- Event triggers name the tables that have changed as `among`.
CREATE OR REPLACE FUNCTION @home@.palisade_remedies(root regclass, wanted text[], strictly boolean, among oid[] DEFAULT NULL)
RETURNS TABLE (step int, target regclass, statement text) LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    -- Earlier versions of `palisade` expect the same function on all members.
    guard regproc := coalesce(
        (SELECT min(function) FROM @home@.palisade_triggers() WHERE relation = root AND arguments = wanted),
        CASE WHEN strictly THEN '@home@.palisade_guard()'::regprocedure ELSE '@home@.palisade_require()'::regprocedure END);
    suffix text := CASE WHEN among IS NULL THEN '' ELSE '_' || @home@.palisade_suffix(clock_timestamp()) END;
BEGIN
    RETURN QUERY SELECT 1, root, format('DROP TRIGGER %I ON %s', name, root) FROM @home@.palisade_triggers()
        WHERE relation = root AND is_strict AND strictly AND arguments <> wanted AND NOT is_clone AND (root = ANY (among)) IS NOT FALSE;
    RETURN QUERY SELECT CASE kind WHEN 'p' THEN 2 ELSE 3 END, member,
            @home@.palisade_creation(member, kind, for_rows, guard, wanted, strictly, suffix)
        FROM @home@.palisade_lacking(root, wanted, strictly, among);
    -- Otherwise session_replication_role = replica would turn the triggers off.
    RETURN QUERY SELECT 4 + is_clone::int, relation::regclass, format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation::regclass, name)
        FROM @home@.palisade_triggers()
        WHERE relation = ANY (coalesce(among, ARRAY(SELECT @home@.palisade_family(root)::oid))) AND strictly AND is_strict AND mode <> 'A';
END
$$;

-- Runs these statements with the caller's rights. If `among` isn't NULL, it changes only those tables.
CREATE OR REPLACE FUNCTION @home@.palisade_repair(root regclass, wanted text[], strictly boolean, among oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    done int := 0;
    statements text[];
    item text;
BEGIN
    PERFORM set_config('palisade.protecting', 'on', true);
    LOOP
        SELECT step, array_agg(statement) INTO done, statements FROM @home@.palisade_remedies(root, wanted, strictly, among)
            WHERE step > done GROUP BY step ORDER BY step LIMIT 1;
        EXIT WHEN NOT FOUND;
        FOREACH item IN ARRAY statements LOOP
            EXECUTE item;
        END LOOP;
    END LOOP;
    PERFORM set_config('palisade.protecting', '', true);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_drop_trigger(target oid, name name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('palisade.protecting', 'on', true);
    EXECUTE format('DROP TRIGGER %I ON %s', name, target::regclass);
    PERFORM set_config('palisade.protecting', '', true);
END
$$;

-- Lists the strict protections for `palisade`, with the tables whose triggers are missing or disabled. If `locks` isn't NULL, it may
-- leave out those that have none of these names or patterns.
CREATE OR REPLACE FUNCTION @home@.palisade_protections_of(locks text[])
RETURNS TABLE (name text, relation regclass, rule text, is_stored boolean, lacks_event_triggers boolean, gaps regclass[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH stored AS MATERIALIZED (
        SELECT * FROM @home@.palisade_stored_rules(NULL::name[])
    ), wanted AS (
        SELECT CASE WHEN locks IS NOT NULL THEN ARRAY(SELECT relation FROM stored WHERE jsonb_exists_any(rule->'locks', locks)
            UNION SELECT tgrelid FROM pg_trigger JOIN (SELECT convert_to(to_json(lock)::text, getdatabaseencoding()) FROM unnest(locks) AS lock OFFSET 0) AS named(bytes)
                ON position(bytes IN tgargs) > 0) END AS tables
    )
    SELECT coalesce(root::text, format('%I.%I', schema_name, table_name)), root, coalesce(arguments[1], rule::text), rule IS NOT NULL,
            is_ddl_fenced IS TRUE AND NOT (SELECT @home@.palisade_is_ddl_fenced()),
            ARRAY(SELECT DISTINCT target FROM @home@.palisade_remedies(root, arguments, true)
                -- With its row trigger, a partition needs the other one only for TRUNCATE.
                WHERE has_table_privilege(@home@.palisade_caller(), target, 'TRUNCATE') OR NOT EXISTS (
                    SELECT FROM @home@.palisade_triggers() AS t WHERE t.relation = target AND is_strict AND is_clone AND mode = 'A'))
        FROM (SELECT * FROM @home@.palisade_roots((TABLE wanted)) WHERE is_strict) AS roots
            FULL JOIN stored ON relation = root::oid
        WHERE root IS NOT NULL OR relation IS NULL
$$;
