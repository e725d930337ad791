-- ## Finds an earlier installation, or chooses the schemas for a new one

SELECT n.oid INTO front FROM pg_namespace AS n
    WHERE nspname = ANY (visible) AND n.oid <> pg_my_temp_schema()
        AND (to_regclass(format('%I.palisade_marks', nspname)) IS NOT NULL
            OR n.oid IN (SELECT pronamespace FROM pg_proc WHERE proname = 'palisade_raise'))
        AND (n.oid = callers_schema OR NOT must_be_new)
    ORDER BY array_position(visible, nspname) LIMIT 1;
IF must_be_new AND to_regclass(front || '.palisade_marks') IS NOT NULL THEN
    RAISE duplicate_table USING MESSAGE = 'relation "palisade_marks" already exists';
END IF;

-- Another search path must not lead to second marks. Only a role that may not use the first ones gets its own.
IF front IS NULL THEN
    SELECT CASE WHEN is_home THEN entry.pronamespace END, CASE WHEN NOT is_home THEN entry.pronamespace END,
            substring(own.prosrc, '[0-9]+')::int INTO home, front, installed
        FROM pg_proc AS entry LEFT JOIN pg_proc AS own ON own.proname = 'palisade_version' AND own.pronamespace = entry.pronamespace
            LEFT JOIN pg_class AS marks ON relnamespace = entry.pronamespace AND relname = 'palisade_marks',
            coalesce(strpos(own.prosrc, format('/* in %s */', entry.pronamespace::regnamespace)) > 0, false) AS is_home
        WHERE entry.proname = 'palisade_raise' AND (is_home OR (relkind = 'r' AND NOT must_be_new))
            AND NOT pg_is_other_temp_schema(entry.pronamespace) AND has_schema_privilege(entry.pronamespace, 'USAGE')
            AND (pg_has_role(entry.proowner, 'USAGE') OR has_table_privilege(marks.oid, 'UPDATE'))
        ORDER BY is_home DESC, entry.pronamespace LIMIT 1;
    is_elsewhere := front IS NOT NULL;
END IF;

IF front IS NOT NULL THEN
    SELECT prosrc INTO label FROM pg_proc WHERE proname = 'palisade_version' AND pronamespace = front;
    installed := coalesce(substring(label, '[0-9]+')::int, 1);
    -- The label can be outdated after a schema was renamed, or after the restore of an older backup.
    home := coalesce(
        CASE WHEN to_regclass(front || '.palisade_late_token_1') IS NOT NULL THEN front END,
        to_regnamespace(substring(label, '/[*] in (.*) [*]/')),
        (SELECT min(relnamespace)::regnamespace FROM pg_rewrite AS r JOIN pg_depend ON objid = r.oid JOIN pg_class AS c ON c.oid = refobjid
            WHERE ev_class = to_regclass(front || '.palisade_marks') AND relname = 'palisade_marks' AND relkind = 'r'));
ELSE
    front := callers_schema;
    -- `create` asks for new marks, as a test with a schema of its own does. It gets them, unless the first ones guard its tables.
    IF must_be_new AND home IS NOT NULL AND NOT EXISTS (
        SELECT FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid WHERE tgname ^@ 'palisade_' AND relnamespace = front
    ) THEN
        installed := NULL;
        -- In a private schema, they are dropped together with it.
        home := (SELECT oid FROM pg_namespace WHERE oid = front AND pg_get_userbyid(nspowner) = current_user
            AND nspacl IS NULL AND nspname !~ unfit);
    END IF;
END IF;

SELECT proowner INTO owner FROM pg_proc WHERE proname = 'palisade_raise' AND pronamespace = coalesce(home, front);
IF owner IS NOT NULL AND to_regclass(coalesce(home, front) || '.palisade_marks') IS NULL THEN
    RAISE EXCEPTION 'palisade: the table palisade_marks was lost; stop all writers, run DROP FUNCTION %.palisade_raise, %',
        coalesce(home, front), 'create the marks again, and set them to the tokens of the current holders' USING ERRCODE = 'PF410';
END IF;
-- The owner of the marks could make the functions run any code. So they never get an owner with more rights.
owner := coalesce(owner,
    (SELECT relowner::regrole FROM pg_class WHERE oid = to_regclass(coalesce(home, front) || '.palisade_marks')),
    (SELECT nspowner::regrole FROM pg_namespace WHERE oid = home AND home <> front),
    quote_ident(current_user)::regrole);
IF installed < 4 AND NOT pg_has_role(owner, 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = format('palisade: only the role %s can upgrade the functions', owner);
END IF;

IF home IS NULL AND coalesce(installed, 0) <= version THEN
    -- A schema with the name of a role would come first in the search path of that role.
    SELECT name INTO free FROM generate_series(1, 10000) AS number, concat('palisade', '_' || nullif(number, 1)) AS name
        WHERE to_regrole(name) IS NULL AND NOT EXISTS (
            SELECT FROM pg_namespace AS n WHERE nspname = name AND (nspowner <> owner OR EXISTS (
                SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = n.oid)))
        LIMIT 1;
    IF to_regnamespace(free) IS NULL AND has_database_privilege(current_database(), 'CREATE') THEN
        EXECUTE format('CREATE SCHEMA %I AUTHORIZATION %s', free, owner);
    END IF;
    home := coalesce(to_regnamespace(free), front);
END IF;
IF (home IS NULL AND coalesce(installed, 0) <= version) OR home::text ~ unfit THEN
    RAISE insufficient_privilege USING MESSAGE = 'palisade: this role needs the right CREATE on the database';
END IF;
