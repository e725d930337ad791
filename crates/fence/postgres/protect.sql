-- ## Protects tables

-- Makes tables refuse writes without a current token of one of the locks. The token comes from the connection, from palisade_share
-- or from palisade_admit. If there are roles, only they and their members need one. This covers partitions, child tables, DDL that
-- destroys data, and later tables with the same names. A second call replaces the first one.
--
--     SELECT palisade_fence_tables(ARRAY['orders', 'invoices'], '<cluster ID>', ARRAY['billing']);
CREATE OR REPLACE FUNCTION @home@.palisade_fence_tables(tables text[], cluster text, locks text[], roles text[] DEFAULT '{}')
RETURNS void LANGUAGE sql AS $$
    SELECT @home@.palisade_apply_rule(ARRAY(SELECT @home@.palisade_find_table(name) FROM pg_catalog.unnest(tables) AS name),
        cluster, locks, roles)
$$;

-- A first step before palisade_fence_tables: the tables reject stale tokens, but only count the writes without one. `palisade fence
-- status` shows the counts. A table that enforces its rule never goes back to this step.
CREATE OR REPLACE FUNCTION @home@.palisade_report_tables(tables text[], cluster text, locks text[], roles text[] DEFAULT '{}')
RETURNS void LANGUAGE sql AS $$
    SELECT @home@.palisade_set_rule(ARRAY(SELECT @home@.palisade_find_table(name) FROM pg_catalog.unnest(tables) AS name),
        cluster, locks, roles, true)
$$;

-- Works like palisade_fence_tables, for one table.
CREATE OR REPLACE FUNCTION @home@.palisade_fence(target regclass, cluster text, locks text[], roles text[] DEFAULT '{}') RETURNS void
LANGUAGE sql AS $$ SELECT @home@.palisade_apply_rule(ARRAY[target], cluster, locks, roles) $$;

-- Returns the table with exactly this name in the caller's search path, or else what the name means in SQL.
CREATE OR REPLACE FUNCTION @home@.palisade_find_table(name text) RETURNS regclass LANGUAGE plpgsql STABLE AS $$
DECLARE
    exact pg_catalog.regclass := (
        SELECT c.oid FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
            WHERE (relname = name AND pg_table_is_visible(c.oid))
                OR (relname = substr(name, strpos(name, '.') + 1) AND nspname = split_part(name, '.', 1) AND strpos(name, '.') > 0)
            ORDER BY relname::text = name DESC LIMIT 1);
BEGIN
    RETURN coalesce(exact, name::regclass);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_apply_rule(targets regclass[], cluster text, locks text[], roles text[]) RETURNS void
LANGUAGE sql AS $$ SELECT @home@.palisade_set_rule(targets, cluster, locks, roles, false) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_rule(targets regclass[], cluster text, locks text[], roles text[], reports boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    wanted jsonb := jsonb_build_object('cluster', cluster, 'locks', locks, 'roles', roles);
    unknown text := (SELECT min(named) FROM unnest(roles) AS named
        WHERE named NOT IN (SELECT rolname::text FROM pg_roles) AND (named = '' OR NOT reports));
    family oid[] := ARRAY(SELECT @home@.palisade_family(target) FROM unnest(targets) AS target);
BEGIN
    PERFORM @home@.palisade_check_arguments(targets, cluster, locks);
    IF unknown <> '' AND '' <> ALL (roles) AND @home@.palisade_is_private(cluster) THEN
        PERFORM @home@.palisade_tell_test(format(
            'the role %I does not exist, so no test shows which of its writes lack a token; production needs this role', unknown));
    ELSIF roles IS NULL OR unknown IS NOT NULL THEN
        RAISE EXCEPTION 'palisade: the role % does not exist', quote_ident(unknown) USING ERRCODE = 'PF400';
    END IF;
    targets := ARRAY(SELECT target FROM unnest(targets) AS target
        WHERE NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = target AND inhparent = ANY (family)));
    PERFORM @home@.palisade_check_target(target), @home@.palisade_check_kind(target), @home@.palisade_check_owner(target)
        FROM unnest(targets) AS target;
    PERFORM @home@.palisade_check_catalog(targets::oid[], true), @home@.palisade_watch_ddl();
    IF reports THEN
        -- This lock keeps another call from enforcing a rule meanwhile.
        PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));
        targets := ARRAY(SELECT target FROM unnest(targets) AS target WHERE NOT @home@.palisade_enforces(target, wanted));
        family := ARRAY(SELECT @home@.palisade_family(target) FROM unnest(targets) AS target);
    END IF;
    PERFORM @home@.palisade_store_rule(schema_name, table_name, NULL::jsonb) FROM @home@.palisade_rules_of(family)
        WHERE relation <> ALL (targets::oid[]);
    PERFORM @home@.palisade_store_rule(nspname, relname, @home@.palisade_rule_for(c.oid::regclass, wanted, reports))
        FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace WHERE c.oid = ANY (targets::oid[]) AND relpersistence <> 't';
    PERFORM @home@.palisade_set_triggers(targets, ARRAY[wanted::text], true, reports);
    PERFORM @home@.palisade_set_counters() FROM pg_class WHERE oid = ANY (targets::oid[]) AND relpersistence <> 't' LIMIT 1;
    PERFORM @home@.palisade_hand_over_aliases(target) FROM unnest(targets) AS target;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_rule_for(target regclass, rule jsonb, reports boolean) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT rule || CASE WHEN reports THEN jsonb_build_object('reports', (pg_identify_object('pg_class'::regclass, target, 0)).identity) ELSE '{}' END
$$;

-- Returns whether a table enforces this rule already. Fails if it or one of its children enforces another one.
CREATE OR REPLACE FUNCTION @home@.palisade_enforces(target regclass, wanted jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    enforced pg_catalog.record;
BEGIN
    SELECT root, arguments INTO enforced FROM @home@.palisade_roots(ARRAY(SELECT @home@.palisade_family(target)::oid))
        WHERE strpos(arguments[1], ', "reports": "') = 0 ORDER BY (root, arguments) = (target, ARRAY[wanted::text]) LIMIT 1;
    IF FOUND AND (enforced.root, enforced.arguments) <> (target, ARRAY[wanted::text]) THEN
        RAISE EXCEPTION 'palisade: % enforces a rule already, so it cannot only report; to go back, unprotect it first', enforced.root
            USING ERRCODE = 'PF400';
    END IF;
    RETURN FOUND;
END
$$;

-- Like palisade_fence for all roles. But a session without a token may alter and drop the table, and may write to it with
-- session_replication_role = replica. A table of palisade_fence gets these locks, and stays as strict as it is.
--
--     SELECT palisade_protect('orders', '<cluster ID>', 'orders/shard-7');
CREATE OR REPLACE FUNCTION @home@.palisade_protect(target regclass, cluster text, VARIADIC locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM @home@.palisade_triggers() WHERE is_strict AND relation IN (SELECT @home@.palisade_family(target)))
        OR EXISTS (SELECT FROM @home@.palisade_rules_of(ARRAY[target::oid])) THEN
        PERFORM @home@.palisade_fence(target, cluster, locks, '{}'::text[]);
        RETURN;
    END IF;
    PERFORM @home@.palisade_check_arguments(ARRAY[target], cluster, locks), @home@.palisade_check_target(target);
    PERFORM @home@.palisade_watch_ddl();
    PERFORM @home@.palisade_set_triggers(ARRAY[target], array_remove(cluster || locks, NULL), false);
END
$$;

-- Removes the protection of a table, and of its partitions and child tables. The marks stay.
CREATE OR REPLACE FUNCTION @home@.palisade_unprotect(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    had_rule boolean;
BEGIN
    PERFORM @home@.palisade_check_target(target) FROM pg_class WHERE oid = target AND relkind IN ('r', 'p');
    PERFORM @home@.palisade_store_rule(schema_name, table_name, NULL::jsonb)
        FROM @home@.palisade_rules_of(ARRAY(SELECT @home@.palisade_family(target)::oid));
    had_rule := FOUND;
    PERFORM @home@.palisade_set_triggers(ARRAY[target], NULL::text[], false);
    PERFORM @home@.palisade_set_counters() WHERE had_rule;
END
$$;

-- Undoes palisade_fence_tables and palisade_report_tables.
CREATE OR REPLACE FUNCTION @home@.palisade_unprotect_tables(tables text[]) RETURNS void LANGUAGE sql AS
$$ SELECT count(@home@.palisade_unprotect(@home@.palisade_find_table(name))) FROM pg_catalog.unnest(tables) AS name $$;

-- Gives tables the triggers for a protection, or none if it is NULL. It locks no table that needs no change.
CREATE OR REPLACE FUNCTION @home@.palisade_set_triggers(targets regclass[], wanted text[], strictly boolean, reports boolean DEFAULT false)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    changed regclass[] := '{}';
    mode text := 'SHARE ROW EXCLUSIVE';
    item regclass;
    own text[] := wanted;
BEGIN
    FOREACH item IN ARRAY targets LOOP
        IF reports THEN
            own := ARRAY[@home@.palisade_rule_for(item, wanted[1]::jsonb, true)::text];
        END IF;
        IF EXISTS (SELECT FROM @home@.palisade_outdated(item, own)) THEN
            changed := changed || item;
            mode := 'ACCESS EXCLUSIVE';
        ELSIF own IS NOT NULL AND EXISTS (SELECT FROM @home@.palisade_remedies(item, own, strictly)) THEN
            changed := changed || item;
        END IF;
    END LOOP;
    PERFORM @home@.palisade_lock_tables(changed, mode);
    FOREACH item IN ARRAY changed LOOP
        IF reports THEN
            own := ARRAY[@home@.palisade_rule_for(item, wanted[1]::jsonb, true)::text];
        END IF;
        PERFORM @home@.palisade_drop_trigger(relation, name) FROM @home@.palisade_outdated(item, own);
        PERFORM @home@.palisade_repair(item, own, strictly, NULL::oid[]) WHERE own IS NOT NULL;
    END LOOP;
END
$$;

-- Lists the triggers in a family that a protection replaces. These include the slower ones of version 3, except in the transaction
-- of the upgrade. That has locked the marks, so it would wait for holders that wait for it.
CREATE OR REPLACE FUNCTION @home@.palisade_outdated(root regclass, wanted text[]) RETURNS TABLE (relation oid, name name)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY SELECT tgrelid, tgname FROM pg_trigger LEFT JOIN @home@.palisade_triggers() ON relation = tgrelid AND name = tgname
        WHERE tgrelid = ANY (ARRAY(SELECT @home@.palisade_family(root)::oid)) AND tgparentid = 0
            AND @home@.palisade_is_own_name(tgname)
            AND ((arguments = wanted) IS NOT TRUE
                OR (NOT is_strict AND mode IN ('D', 'R'))
                -- The condition of version 4 would also take a check against other marks.
                OR (tgqual IS NOT NULL AND strpos(pg_get_triggerdef(pg_trigger.oid), '%/@home@/') = 0
                    AND (SELECT count(*) > 1 FROM pg_proc WHERE proname = 'palisade_lock_change'))
                -- A partition gets its row trigger from the root.
                OR (is_for_rows AND relation <> root AND (SELECT relkind = 'p' FROM pg_class WHERE oid = root))
                OR (is_strict AND NOT name ^@ 'palisade_guard' AND current_setting('palisade.upgrading', true) IS DISTINCT FROM 'on'));
END
$$;

-- Restores what a strict protection lacks, and changes no rule.
CREATE OR REPLACE FUNCTION @home@.palisade_renew(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    wanted text[] := (SELECT arguments FROM @home@.palisade_roots(ARRAY[target::oid]) WHERE root = target AND is_strict);
    first_step int := (SELECT min(step) FROM @home@.palisade_remedies(target, wanted, true) WHERE wanted IS NOT NULL);
BEGIN
    IF first_step IS NOT NULL THEN
        PERFORM @home@.palisade_check_kind(target), @home@.palisade_check_owner(target);
        PERFORM @home@.palisade_lock_tables(ARRAY[target], CASE first_step WHEN 1 THEN 'ACCESS EXCLUSIVE' ELSE 'SHARE ROW EXCLUSIVE' END);
        PERFORM @home@.palisade_repair(target, wanted, true, NULL::oid[]);
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_arguments(targets regclass[], cluster text, locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF array_position(targets, NULL) > 0 OR cluster IS NULL OR coalesce(cardinality(array_remove(locks, NULL)), 0) = 0 THEN
        RAISE EXCEPTION 'palisade: a protection needs a table, a cluster ID and a lock' USING ERRCODE = 'PF400';
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_target(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    problem text := (SELECT CASE
        WHEN relkind = 'm' THEN 'is not a table, and a materialized view cannot have triggers; protect any table with the same lock '
            'as a superuser, and PostgreSQL also refuses the REFRESH of a stale job'
        WHEN relkind NOT IN ('r', 'p') THEN 'is not a table; for a view, protect the tables that it reads'
        WHEN relname IN ('palisade_marks', 'palisade_rules') THEN 'belongs to the fence itself'
        WHEN EXISTS (SELECT FROM @home@.palisade_triggers() WHERE relation = target AND is_clone)
            THEN 'is a partition of a protected table; name that table instead'
        END FROM pg_class WHERE oid = target);
BEGIN
    IF problem IS NOT NULL THEN
        RAISE EXCEPTION 'palisade: % %', target, problem USING ERRCODE = 'PF400';
    END IF;
END
$$;

-- Fails for a hypertable of TimescaleDB, and for its chunks. They take no triggers, so no job could start.
CREATE OR REPLACE FUNCTION @home@.palisade_check_kind(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    query text;
    hypertable text;
BEGIN
    FOR query IN
        SELECT format('SELECT min(format(''%%I.%%I'', %s)) FROM %s WHERE format(''%%I.%%I'', %1$s) = ANY ($1)', columns, c.oid::regclass)
            FROM (VALUES ('_timescaledb_catalog', 'hypertable', 'schema_name, table_name'),
                    ('timescaledb_information', 'hypertables', 'hypertable_schema, hypertable_name')) AS lists(schema, name, columns)
                JOIN pg_namespace AS n ON nspname = schema JOIN pg_class AS c ON relnamespace = n.oid AND relname = name
            -- Anybody could give a view this name, and have its code run with our rights.
            WHERE has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
                AND (@home@.palisade_is_superuser(pg_get_userbyid(relowner)) OR pg_get_userbyid(relowner) = current_user
                    OR EXISTS (SELECT FROM pg_depend WHERE objid = c.oid AND deptype = 'e'))
    LOOP
        EXECUTE query INTO hypertable USING ARRAY(SELECT id::regclass::text FROM unnest(@home@.palisade_ancestors(ARRAY[target::oid])) AS id);
        IF hypertable IS NOT NULL THEN
            RAISE EXCEPTION 'palisade: % is a hypertable, whose chunks take no triggers; leave it unprotected, and protect a plain table %',
                hypertable, 'that the job changes in the same transactions' USING ERRCODE = 'PF400';
        END IF;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_owner(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT pg_has_role((SELECT relowner FROM pg_class WHERE oid = target), 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = format('palisade: this role may not change %s; use the role that owns the table', target);
    END IF;
END
$$;
