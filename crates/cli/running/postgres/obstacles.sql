-- Lists what makes a claim wait without an end. A holder whose transaction is open shows its token, so the next one can end it.
WITH on_marks AS (
    SELECT pid, virtualtransaction, mode FROM pg_locks
        WHERE granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND relation IN (SELECT oid FROM pg_class WHERE relname = 'palisade_marks')
), standbys AS (
    SELECT names, coalesce(substring(names, '(?i)^\s*(?:any|first)?\s*([0-9]+)\s*\(')::int, 1) AS needed,
            -- A role without the right sees the standbys, but not their state.
            (SELECT count(*) FROM pg_stat_replication WHERE coalesce(sync_state, 'sync') IN ('sync', 'quorum')) AS present
        FROM current_setting('synchronous_standby_names') AS names
)
SELECT format('commits wait for %s synchronous standbys (%s), but %s are connected, so no claim is confirmed', needed, names, present)
    FROM standbys WHERE btrim(names) <> '' AND present < needed AND NOT pg_is_in_recovery()
UNION SELECT format('the prepared transaction %L has locked a mark since %s, so a claim waits for it; commit it or roll it back', gid, prepared)
    FROM pg_prepared_xacts JOIN pg_locks AS own ON own.transactionid = transaction AND own.granted
    WHERE prepared < clock_timestamp() - '2 s'::interval AND own.virtualtransaction IN (SELECT virtualtransaction FROM on_marks WHERE pid IS NULL)
UNION SELECT format('the process %s has locked palisade_marks without a token, so a claim waits for it; end its transaction', pid)
    FROM on_marks JOIN pg_stat_activity USING (pid)
    WHERE mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock', 'SIReadLock') AND xact_start < clock_timestamp() - '2 s'::interval
        AND pid NOT IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2 AND pid IS NOT NULL)
