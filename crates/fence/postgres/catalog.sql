-- ## Notices a snapshot that is older than the catalog
--
-- Above READ COMMITTED, DDL works on the present catalog, but queries see that of their snapshot. A table that another session has
-- created or protected since then would stay without its triggers. Functions such as to_regclass see the present one, so these checks
-- compare both. PostgreSQL has no such function for children that aren't partitions; they get their triggers when a job starts or ends.

CREATE OR REPLACE FUNCTION @home@.palisade_has_old_snapshot() RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT current_setting('transaction_isolation') IN ('repeatable read', 'serializable') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_refuse_snapshot(target text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE serialization_failure USING MESSAGE = format(
        'palisade: another session has changed %s since this transaction began; repeat the transaction, or use READ COMMITTED', target);
END
$$;

-- Fails if the snapshot lacks one of these tables, or a part of its family or protection. Unless `are_protected`, only those count that have a rule.
CREATE OR REPLACE FUNCTION @home@.palisade_check_catalog(tables oid[], are_protected boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    item oid;
    named text[];
    is_protected boolean;
BEGIN
    IF NOT @home@.palisade_has_old_snapshot() THEN
        RETURN;
    END IF;
    FOREACH item IN ARRAY @home@.palisade_ancestors(tables) LOOP
        named := (pg_identify_object_as_address('pg_class'::regclass, item, 0)).object_names;
        is_protected := are_protected OR @home@.palisade_rule_of(item) IS NOT NULL OR (to_regclass('@home@.palisade_rules') IS NOT NULL
            AND EXISTS (SELECT FROM @home@.palisade_rules WHERE schema_name = named[1] AND table_name = named[2]));
        CONTINUE WHEN NOT is_protected;
        PERFORM @home@.palisade_refuse_snapshot(item::regclass::text)
            WHERE ARRAY(SELECT c.oid FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
                    WHERE nspname = named[1] AND relname = named[2]) <> ARRAY[item] AND named[1] !~ '^pg_temp'
                OR EXISTS (SELECT FROM pg_trigger AS t WHERE tgrelid = item AND tgname ^@ 'palisade_'
                    AND (pg_get_triggerdef(t.oid) IS NULL OR (tgparentid <> 0 AND tgparentid NOT IN (SELECT oid FROM pg_trigger WHERE oid = t.tgparentid))))
                OR (item = ANY (tables) AND EXISTS (
                    SELECT relid::oid FROM pg_partition_tree(item) EXCEPT SELECT @home@.palisade_family(item::regclass)::oid));
    END LOOP;
END
$$;

-- Does the same for the tables with a rule in a schema that has got a new name.
CREATE OR REPLACE FUNCTION @home@.palisade_check_schema(schema oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF @home@.palisade_has_old_snapshot() AND to_regclass('@home@.palisade_rules') IS NOT NULL AND has_schema_privilege(schema, 'USAGE') THEN
        PERFORM @home@.palisade_check_catalog(array_remove(ARRAY(SELECT to_regclass(format('%I.%I', schema_name, table_name))::oid
            FROM @home@.palisade_rules WHERE quote_ident(schema_name) = schema::regnamespace::text), NULL), true);
    END IF;
END
$$;

-- Fails if a statement has dropped a table together with a trigger of ours that the snapshot lacks. It may lack the rule too.
CREATE OR REPLACE FUNCTION @home@.palisade_check_dropped_catalog() RETURNS void LANGUAGE sql STABLE AS $$
    SELECT @home@.palisade_refuse_snapshot(object_identity) FROM pg_event_trigger_dropped_objects()
        WHERE @home@.palisade_has_old_snapshot() AND object_type = 'trigger' AND NOT original AND address_names[3] ^@ 'palisade_guard'
            AND NOT EXISTS (SELECT FROM pg_trigger WHERE oid = objid)
$$;
