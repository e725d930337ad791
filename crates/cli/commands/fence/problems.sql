-- Lists the problems of the server and of the marks, each with the name by which the user can accept it.
-- A role without the right sees the standbys, but not their state.
SELECT 'fsync-off', 'fsync is off, so a crash could lose a mark' WHERE current_setting('fsync') = 'off'
UNION ALL SELECT NULL, 'the table palisade_marks is UNLOGGED, so a crash would empty it'
    FROM pg_class WHERE relname = 'palisade_marks' AND relpersistence = 'u'
UNION ALL SELECT NULL, 'the triggers of palisade_marks are missing or disabled; run `palisade fence protect`'
    FROM pg_proc AS p WHERE proname = 'palisade_lock_change'
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = p.oid AND tgenabled IN ('A', 'O'))
UNION ALL SELECT NULL, 'the schema palisade has lost its grants, for example in a restore; run `palisade fence protect`'
    FROM pg_proc JOIN pg_namespace AS n ON n.oid = pronamespace
    WHERE proname = 'palisade_lock_change' AND nspname = 'palisade' AND nspacl IS NULL
UNION ALL SELECT NULL, format('%s.palisade_marks is missing; run `palisade fence protect`', pronamespace::regnamespace)
    FROM pg_proc AS p WHERE proname = 'palisade_raise' AND pg_function_is_visible(p.oid)
        AND NOT EXISTS (SELECT FROM pg_class WHERE relname = 'palisade_marks' AND relnamespace = pronamespace)
UNION ALL SELECT NULL, 'this server is a standby; run the command on the primary' WHERE pg_is_in_recovery()
UNION ALL SELECT DISTINCT application_name, CASE WHEN sync_state IS NULL
        THEN 'could not read whether the standbys are synchronous; use a member of pg_read_all_stats'
        ELSE format('the standby %s is not synchronous, so a failover to it could lose a mark', application_name) END
    FROM pg_stat_replication
    WHERE (sync_state IN ('sync', 'quorum') OR state = 'backup') IS NOT TRUE
        AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active)
