-- Lists what keeps a job from starting, or refuses a writer that needs no token. $1 is the schema of the functions, and $2 has the
-- names that it must have, or none for an earlier version.
WITH home AS (
    SELECT oid, nspacl FROM pg_namespace WHERE oid = $1::regnamespace
), writers AS (
    SELECT oid FROM pg_roles AS r WHERE rolcanlogin AND EXISTS (
        SELECT FROM pg_trigger WHERE tgname ^@ 'palisade_guard' AND has_table_privilege(r.oid, tgrelid, 'INSERT, UPDATE, DELETE, TRUNCATE'))
)
SELECT format('the function %s.%s is missing; run `palisade fence protect`', $1, min(name)) FROM unnest($2) AS name, home
    WHERE NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = home.oid AND proname = name) HAVING count(*) > 0
UNION ALL SELECT format('a sequence %s.palisade_marks_* is missing; run `palisade fence protect`', $1) FROM home
    WHERE $2 <> '{}' AND (SELECT count(*) < 48 FROM pg_class
        WHERE relnamespace = home.oid AND relname ~ '^palisade_marks_(by_id|by_token|closed)_[0-9]+$')
UNION ALL SELECT format('the role %s may not execute %s.%s, so it gets "permission denied"; run `palisade fence protect`',
        min(writers.oid)::regrole, $1, min(proname))
    FROM pg_proc AS p, home, writers WHERE pronamespace = home.oid AND proname = ANY ($2) AND NOT has_function_privilege(writers.oid, p.oid, 'EXECUTE')
    HAVING count(*) > 0
UNION ALL SELECT format('the role %s may not use the schema %s, so it gets "permission denied"; run `palisade fence protect`',
        min(writers.oid)::regrole, $1)
    FROM home, writers WHERE nspacl IS NOT NULL AND NOT has_schema_privilege(writers.oid, home.oid, 'USAGE') HAVING count(*) > 0
UNION ALL SELECT format('the functions belong to %s, which may not change the marks; run `palisade fence protect` as a superuser', proowner::regrole)
    FROM home JOIN pg_proc ON pronamespace = home.oid JOIN pg_class AS c ON relnamespace = home.oid
    WHERE proname = 'palisade_raise' AND relname = 'palisade_marks' AND NOT has_table_privilege(proowner, c.oid, 'UPDATE')
UNION ALL SELECT format('%s has row-level security without a policy, so only its owner can claim; disable it', c.oid::regclass)
    FROM home JOIN pg_class AS c ON relnamespace = home.oid
    WHERE relname = 'palisade_marks' AND relrowsecurity AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid)
