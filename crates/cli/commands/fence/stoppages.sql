-- Lists what keeps a job from starting, or refuses a writer that needs no token. $1 is the schema of the functions, and $2 has the
-- names that it must have, or none for an earlier version.
WITH home AS (SELECT oid, nspname ~ '^palisade(_[0-9]+)?$' AS is_own FROM pg_namespace WHERE oid = $1::regnamespace)
SELECT format('the function %s.%s is missing; run `palisade fence protect`', $1, min(name)) FROM unnest($2) AS name, home
    WHERE NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = home.oid AND proname = name) HAVING count(*) > 0
UNION ALL SELECT format('a sequence %s.palisade_marks_* is missing; run `palisade fence protect`', $1) FROM home
    WHERE $2 <> '{}' AND (SELECT count(*) < 48 FROM pg_class
        WHERE relnamespace = home.oid AND relname ~ '^palisade_marks_(by_id|by_token|closed)_[0-9]+$')
UNION ALL SELECT format('not all roles may execute %s.%s, so they get "permission denied"; run `palisade fence protect`', $1, min(proname))
    FROM pg_proc, home WHERE pronamespace = home.oid AND proname = ANY ($2) AND NOT has_function_privilege('public', pg_proc.oid, 'EXECUTE')
    HAVING count(*) > 0
UNION ALL SELECT format('not all roles may use the schema %s, so they get "permission denied"; run `palisade fence protect`', $1)
    FROM home JOIN pg_namespace USING (oid) WHERE is_own AND nspacl IS NOT NULL AND NOT has_schema_privilege('public', oid, 'USAGE')
