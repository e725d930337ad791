-- Describes the installed functions. It calls none of them, because their owner may have fewer rights than this role.
WITH found AS (
    SELECT entry.pronamespace AS front, entry.prosrc, pg_function_is_visible(entry.oid) AS is_visible,
            coalesce(to_regnamespace(substring(label.prosrc, '/[*] in (.*) [*]/')), entry.pronamespace::regnamespace) AS home,
            coalesce(substring(label.prosrc, '[0-9]{1,6}')::int,
                1 + EXISTS (SELECT FROM pg_proc WHERE proname = 'palisade_protect' AND pronamespace = entry.pronamespace)::int) AS version
        FROM pg_proc AS entry LEFT JOIN pg_proc AS label ON label.proname = 'palisade_version' AND label.pronamespace = entry.pronamespace
        WHERE entry.proname = 'palisade_raise' AND NOT pg_is_other_temp_schema(entry.pronamespace)
)
SELECT home::text, version, strpos(found.prosrc, '.palisade_') = 0 AS is_replaced,
        proowner::regrole::text AS owner, pg_has_role(proowner, 'USAGE') AS is_own,
        (SELECT count(*) >= CASE WHEN version >= 4 THEN 6 ELSE 3 END FROM pg_event_trigger JOIN pg_proc AS f ON f.oid = evtfoid
            WHERE f.pronamespace = home AND f.proname ^@ 'palisade_' AND evtenabled IN ('O', 'A')) AS is_ddl_fenced
    FROM found JOIN pg_proc ON proname = 'palisade_raise' AND pronamespace = home
    WHERE is_visible OR (version >= 4 AND has_schema_privilege(home, 'USAGE'))
    ORDER BY is_visible DESC, found.home LIMIT 1
