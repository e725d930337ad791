-- ## The tables of the marks and of the rules

DO $$
BEGIN
    IF to_regclass('@home@.palisade_rules') IS NULL THEN
        -- A rule belongs to the name of a table, so it also covers a table that gets this name later.
        CREATE TABLE @home@.palisade_rules (
            schema_name name NOT NULL,
            table_name name NOT NULL,
            cluster text NOT NULL,
            -- Names and patterns. One of these locks is enough.
            locks text[] NOT NULL,
            -- The roles that need a token. If there are none, all do. An empty name marks a rule that only reports. A column for that
            -- would stop a logical subscriber that still has version 4.
            roles text[] NOT NULL,
            -- The database had the event triggers when the rule was made.
            is_ddl_fenced boolean NOT NULL,
            allows_fsync_off boolean NOT NULL,
            PRIMARY KEY (schema_name, table_name)
        );
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_create_marks() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    CREATE TABLE @home@.palisade_marks (
        cluster text COLLATE "C" NOT NULL,
        lock text COLLATE "C" NOT NULL,
        slot bigint NOT NULL CHECK (slot >= 0),
        mark bigint NOT NULL CHECK (mark BETWEEN 1 AND 9007199254740991),
        -- The last transaction that called palisade_admit.
        admitted xid8,
        PRIMARY KEY (cluster, lock, slot)
    );
    PERFORM @home@.palisade_revoke_defaults('@home@.palisade_marks'::regclass);
END
$$;

-- Returns whether logical replication may send or receive the rows of a table.
CREATE OR REPLACE FUNCTION @home@.palisade_is_replicated(target regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM pg_publication_tables WHERE format('%I.%I', schemaname, tablename) = target::text)
        OR EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = target OR srrelid IN (
            SELECT tgrelid FROM pg_trigger WHERE tgname ^@ 'palisade_'))
$$;

-- Takes over the marks of the versions 1 to 3. A view with the same grants takes their place.
CREATE OR REPLACE FUNCTION @home@.palisade_move_marks(marks regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    place text := marks;
    given record;
BEGIN
    -- A subscriber finds a table by its name, so then the table stays.
    IF @home@.palisade_is_replicated(marks) THEN
        EXECUTE format('CREATE VIEW @home@.palisade_marks AS TABLE %s', marks);
        PERFORM @home@.palisade_revoke_all('@home@.palisade_marks'::regclass);
        RETURN;
    END IF;
    EXECUTE format('ALTER TABLE %s SET SCHEMA @home@', marks);
    EXECUTE format('CREATE VIEW %s AS TABLE @home@.palisade_marks', place);
    PERFORM @home@.palisade_revoke_all(place::regclass);
    FOR given IN
        SELECT acl.*, columns FROM (
            SELECT coalesce(relacl, acldefault('r', relowner)), '' FROM pg_class WHERE oid = marks
            UNION ALL SELECT attacl, format('(%I)', attname) FROM pg_attribute WHERE attrelid = marks
        ) AS lists(list, columns), aclexplode(list) AS acl
    LOOP
        EXECUTE format('GRANT %s %s ON %s TO %s %s', given.privilege_type, given.columns, place,
            @home@.palisade_grantee(given.grantee), CASE WHEN given.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
    PERFORM @home@.palisade_revoke_all(marks);
END
$$;

-- Lets a dump of the data bring rows that are there already. The higher mark and the present rule stay. Only the text of the query
-- tells a COPY from the INSERT of a claim. If that is unclear, the row is inserted as usual.
CREATE OR REPLACE FUNCTION @home@.palisade_merge_copy() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF coalesce(current_query(), '') !~ 'COPY [^ ]*palisade_[^;]* FROM stdin' THEN
        RETURN NEW;
    ELSIF TG_TABLE_NAME = 'palisade_rules' THEN
        PERFORM FROM @home@.palisade_rules WHERE schema_name = NEW.schema_name AND table_name = NEW.table_name;
    ELSE
        UPDATE @home@.palisade_marks SET mark = greatest(mark, NEW.mark) WHERE cluster = NEW.cluster AND lock = NEW.lock AND slot = NEW.slot;
    END IF;
    RETURN CASE WHEN NOT FOUND THEN NEW END;
END
$$;

-- Adds the triggers that guard each change of the marks, also one by hand or by the functions of an earlier version.
CREATE OR REPLACE FUNCTION @home@.palisade_guard_tables() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    marks regclass := (SELECT oid FROM @home@.palisade_relations() WHERE relname = 'palisade_marks' AND relkind = 'r');
    needed record;
BEGIN
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = marks AND tgname = 'palisade_durable' AND tgqual IS NULL) THEN
        PERFORM @home@.palisade_lock_tables(ARRAY[marks], 'ACCESS EXCLUSIVE');
        EXECUTE format('DROP TRIGGER palisade_durable ON %s', marks);
    END IF;
    FOR needed IN
        SELECT relation, name, definition, tgenabled FROM (VALUES
            (marks, 'palisade_changes', 'TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE ON %s
                FOR EACH ROW EXECUTE FUNCTION @home@.palisade_lock_change()'),
            -- From PostgreSQL 16 on, a deferred trigger can stop a subscriber. Its workers have no query.
            (marks, 'palisade_durable', 'CONSTRAINT TRIGGER %I AFTER INSERT OR UPDATE ON %s DEFERRABLE INITIALLY DEFERRED
                FOR EACH ROW WHEN (current_query() IS NOT NULL) EXECUTE FUNCTION @home@.palisade_commit_durably()')
            UNION ALL SELECT * FROM unnest(ARRAY[marks, '@home@.palisade_rules']), (VALUES
                ('palisade_rights', 'TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
                    EXECUTE FUNCTION @home@.palisade_check_writer()'),
                ('palisade_copies', 'TRIGGER %I BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION @home@.palisade_merge_copy()')
            ) AS for_both
        ) AS wanted(relation, name, definition) LEFT JOIN pg_trigger ON tgrelid = relation AND tgname = name
        WHERE tgenabled IS DISTINCT FROM 'A'
    LOOP
        PERFORM @home@.palisade_lock_tables(ARRAY[needed.relation], 'SHARE ROW EXCLUSIVE');
        IF needed.tgenabled IS NULL THEN
            EXECUTE 'CREATE ' || format(needed.definition, needed.name, needed.relation);
        END IF;
        EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', needed.relation, needed.name);
    END LOOP;
END
$$;
