-- ## Locks busy tables
--
-- While a change waits for a table, the table's other users wait behind it. So it waits only for a moment, and then lets go of all.

-- Tries to lock the tables with their children within a time. Returns the table that was busy, or NULL if it has all.
CREATE OR REPLACE FUNCTION @home@.palisade_try_lock(tables regclass[], mode text, wait interval) RETURNS regclass
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 AS $$
DECLARE
    deadline timestamptz;
    item regclass;
BEGIN
    -- This mode delays no reader and no writer. Autovacuum gives way only after deadlock_timeout.
    PERFORM set_config('lock_timeout', (extract(epoch FROM current_setting('deadlock_timeout')::interval) * 1500)::int::text, true);
    FOREACH item IN ARRAY tables LOOP
        EXECUTE format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', item);
    END LOOP;
    deadline := clock_timestamp() + wait;
    FOREACH item IN ARRAY tables LOOP
        PERFORM set_config('lock_timeout', greatest(1, extract(epoch FROM deadline - clock_timestamp()) * 1000)::int::text, true);
        EXECUTE format('LOCK TABLE %s IN %s MODE', item, mode);
    END LOOP;
    RETURN NULL;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN item;
END
$$;

-- Waits without a lock until the transactions have ended that are now in the way of one. Fails at the deadline.
CREATE OR REPLACE FUNCTION @home@.palisade_outwait(busy regclass, wanted text, deadline timestamptz) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    blockers text[];
    processes text;
    next_warning timestamptz := clock_timestamp() + '2 s';
BEGIN
    LOOP
        SELECT array_agg(virtualtransaction), string_agg(DISTINCT pid::text, ', ') INTO blockers, processes FROM pg_locks
            WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
                AND relation IN (SELECT @home@.palisade_family(busy)) AND granted AND pid IS DISTINCT FROM pg_backend_pid()
                AND (wanted = 'ACCESS EXCLUSIVE' OR mode NOT IN ('AccessShareLock', 'RowShareLock'))
                AND mode NOT IN ('SIReadLock', 'ShareUpdateExclusiveLock') AND (blockers IS NULL OR virtualtransaction = ANY (blockers));
        IF clock_timestamp() > deadline THEN
            RAISE lock_not_available USING MESSAGE = format('palisade: %s stayed in use%s, so nothing was changed; try again',
                busy, ' by the process ' || processes);
        ELSIF clock_timestamp() > next_warning AND processes IS NOT NULL THEN
            RAISE WARNING 'palisade: waiting for the process %, which uses %', processes, busy;
            next_warning := next_warning + '10 s';
        END IF;
        PERFORM pg_sleep(0.1);
        EXIT WHEN blockers IS NULL;
    END LOOP;
END
$$;

-- Locks tables with their children. It gives up after the caller's lock_timeout, or else after 30 s.
CREATE OR REPLACE FUNCTION @home@.palisade_lock_tables(tables regclass[], mode text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    deadline timestamptz := clock_timestamp() + coalesce(nullif(current_setting('lock_timeout')::interval, '0'), '30 s');
    -- A writer that waits behind us for deadlock_timeout could become the victim of a deadlock.
    longest interval := least('500 ms', current_setting('deadlock_timeout')::interval / 2);
    tries int := 0;
    busy regclass;
BEGIN
    IF mode NOT IN ('SHARE ROW EXCLUSIVE', 'ACCESS EXCLUSIVE') THEN
        RAISE EXCEPTION 'palisade: % is no mode for a change of triggers', mode USING ERRCODE = 'PF400';
    END IF;
    LOOP
        -- If slow transactions always overlap, only a longer wait gets through.
        busy := @home@.palisade_try_lock(tables, mode, least(interval '100 ms' * (1 + tries / 8), longest));
        EXIT WHEN busy IS NULL;
        PERFORM @home@.palisade_outwait(busy, mode, deadline);
        -- This finds the order in which the application takes its locks.
        tables := busy || array_remove(tables, busy);
        tries := tries + 1;
    END LOOP;
END
$$;
