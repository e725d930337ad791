-- Lists the protected tables, without the children that have the same protection. Every role may read these catalogs.
-- It leaves out what palisade_protections lists in the schemas of $1.
WITH RECURSIVE triggers AS (
    SELECT tgrelid AS relation, tgfoid AS function, proname::text, pronamespace, tgargs, tgtype & 1 = 1 AS is_for_rows,
            tgenabled IN ('O', 'A') AS is_enabled
        FROM pg_trigger JOIN pg_proc AS p ON p.oid = tgfoid
        WHERE proname IN ('palisade_guard', 'palisade_require', 'palisade_stamp')
            AND NOT (proname = 'palisade_guard' AND tgname ^@ 'palisade_' AND pronamespace IN (
                SELECT pronamespace FROM pg_proc WHERE proname = 'palisade_version' AND substring(prosrc, '/[*] in (.*) [*]/') = ANY ($1)))
), roots AS (
    SELECT DISTINCT relation, function, proname, pronamespace, tgargs FROM triggers
        WHERE (relation, function, tgargs) NOT IN (
            SELECT inhrelid, function, tgargs FROM triggers JOIN pg_inherits ON inhparent = relation)
), family(root, member) AS (
    SELECT relation, relation FROM roots UNION SELECT root, inhrelid FROM pg_inherits JOIN family ON inhparent = member
), gaps AS (
    SELECT DISTINCT root, member, needed.function, needed.tgargs
        FROM family JOIN triggers AS needed ON needed.relation = root JOIN pg_class AS c ON c.oid = member
        WHERE (member, needed.function, needed.is_for_rows) NOT IN (SELECT relation, function, is_for_rows FROM triggers WHERE is_enabled)
            -- With its row trigger, a table needs the other one only for TRUNCATE.
            AND (needed.is_for_rows OR (member, needed.function, true) NOT IN (SELECT relation, function, is_for_rows FROM triggers)
                OR (relkind <> 'f' AND has_table_privilege(member, 'TRUNCATE')))
)
SELECT relation::regclass::text, proname, pronamespace::regnamespace::text,
        -- A zero byte ends each argument.
        ARRAY(SELECT convert_from(decode(hex[1], 'hex'), getdatabaseencoding())
            FROM regexp_matches(encode(tgargs, 'hex'), '((?:..)*?)00', 'g') AS hex),
        ARRAY(SELECT member::regclass::text FROM gaps
            WHERE (root, gaps.function, gaps.tgargs) = (relation, roots.function, roots.tgargs) ORDER BY 1),
        EXISTS (SELECT FROM pg_proc WHERE oid = function AND (proname = 'palisade_guard' OR prosrc LIKE '%palisade_token%'))
    FROM roots ORDER BY 1, 2
