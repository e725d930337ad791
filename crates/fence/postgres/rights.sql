-- ## Who may claim
--
-- All roles may read the tables and call the functions. A role may claim if it may update the marks, or a view of them.
-- A function with SECURITY DEFINER never reads or alters a user's table, because that could run the user's code.

-- Returns the role of the session. Unlike current_user, it stays the same in a function with SECURITY DEFINER.
CREATE OR REPLACE FUNCTION @home@.palisade_caller() RETURNS name LANGUAGE sql STABLE AS
$$ SELECT coalesce(nullif(current_setting('role'), 'none')::name, session_user) $$;

-- Only a superuser counts as a member of a role that doesn't exist. This is much faster than a query.
CREATE OR REPLACE FUNCTION @home@.palisade_is_superuser(who name) RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT pg_has_role(who, 0::oid, 'USAGE') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_member(who name, role oid) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT pg_get_userbyid(role) = who OR (pg_has_role(who, role, 'USAGE') AND NOT @home@.palisade_is_superuser(who))
$$;

-- Returns the table or view through which a role may change the marks, or NULL.
CREATE OR REPLACE FUNCTION @home@.palisade_marks_of(who name) RETURNS regclass
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    marks regclass := '@home@.palisade_marks';
BEGIN
    IF who = session_user AND has_table_privilege(who, marks, 'UPDATE') THEN
        RETURN marks;
    END IF;
    -- A web API switches to the role of its anonymous users. GRANT ALL ON ALL TABLES must not let such a role claim.
    RETURN (SELECT c.oid FROM pg_class AS c, pg_roles AS r
        WHERE relname = 'palisade_marks' AND relnamespace = ANY (@home@.palisade_schemas()) AND rolname = who
            AND has_any_column_privilege(who, c.oid, 'UPDATE') AND has_table_privilege(relowner, marks, 'UPDATE')
            AND (rolcanlogin OR NOT has_table_privilege(who, c.oid, 'TRIGGER') OR pg_has_role(who, relowner, 'USAGE')
                OR @home@.palisade_is_member(session_user, r.oid) OR who <> @home@.palisade_caller())
        ORDER BY c.oid <> marks LIMIT 1);
END
$$;

-- Like palisade_marks_of, but fails if the role may not claim.
CREATE OR REPLACE FUNCTION @home@.palisade_require_claimer(who name) RETURNS regclass
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    marks regclass := @home@.palisade_marks_of(who);
BEGIN
    IF marks IS NULL THEN
        RAISE insufficient_privilege USING MESSAGE = format('palisade: permission denied, because the role %I may not claim; '
            'an admin must run: GRANT SELECT, INSERT, UPDATE ON @home@.palisade_marks TO %1$I', who);
    END IF;
    RETURN marks;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_writer() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_TABLE_NAME = 'palisade_rules' THEN
        PERFORM @home@.palisade_check_owner(TG_RELID::regclass);
    ELSIF current_user <> session_user THEN
        PERFORM @home@.palisade_require_claimer(current_user);
    END IF;
    RETURN NULL;
END
$$;

-- Lets the roles of a rule and the owners of its tables claim.
CREATE OR REPLACE FUNCTION @home@.palisade_grant_claims(target regclass, roles text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    who name;
    marks regclass;
BEGIN
    FOR who IN
        SELECT rolname FROM pg_roles
            WHERE rolname = ANY (roles) OR oid IN (SELECT relowner FROM pg_class WHERE oid IN (SELECT @home@.palisade_family(target)))
    LOOP
        IF NOT has_schema_privilege(who, '@home@'::regnamespace, 'USAGE') THEN
            EXECUTE format('GRANT USAGE ON SCHEMA @home@ TO %I', who);
        END IF;
        FOR marks IN
            SELECT oid FROM @home@.palisade_relations()
                WHERE relname = 'palisade_marks' AND pg_has_role(relowner, 'USAGE') AND NOT has_table_privilege(who, oid, 'UPDATE')
        LOOP
            EXECUTE format('GRANT SELECT, INSERT, UPDATE ON %s TO %I', marks, who);
        END LOOP;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_grantee(role oid) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT coalesce(nullif(role, 0)::regrole::text, 'PUBLIC') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_revoke_all(target regclass, kept oid[] DEFAULT '{}') RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    role oid;
BEGIN
    FOR role IN SELECT DISTINCT grantee FROM pg_class, aclexplode(relacl) WHERE oid = target AND grantee <> ALL (kept || relowner) LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', target, @home@.palisade_grantee(role));
    END LOOP;
    -- A backup fails if it can't read one table or sequence.
    EXECUTE format('GRANT SELECT ON %s TO PUBLIC', target);
END
$$;

-- Removes the default privileges of new marks. An application that installs this file in a migration may claim through them, so
-- its logins keep theirs. `palisade fence protect` turns that off.
CREATE OR REPLACE FUNCTION @home@.palisade_revoke_defaults(marks regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT @home@.palisade_revoke_all(marks, ARRAY(
        SELECT grantee FROM pg_class AS c, aclexplode(relacl), pg_roles AS login
            WHERE c.oid = marks AND current_setting('palisade.default_privileges', true) IS DISTINCT FROM 'off'
                AND rolcanlogin AND login.oid <> relowner AND (grantee = 0 OR @home@.palisade_is_member(rolname, grantee))))
$$;
