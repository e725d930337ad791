-- ## How the next holder gets past a frozen one
--
-- Each mark has a key of 62 bits for advisory locks. Other sessions can't see a token before its commit, but they can see these
-- locks. So two shared ones, one for each half of the key, carry the halves of the token.

CREATE OR REPLACE FUNCTION @home@.palisade_key(cluster text, lock text, slot bigint) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
DECLARE
    hash bigint := hashtextextended(concat_ws('/', cluster, slot, lock), 0);
BEGIN
    RETURN (((hash >> 32) & 2147483647) << 31) + (hash & 2147483647);
END
$$;

-- Shows the token to other sessions. The server's table of locks is small, so this returns false beyond 16 marks in a transaction.
CREATE OR REPLACE FUNCTION @home@.palisade_show_token(key bigint, token bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    high_key int := key >> 31;
    others int[] := array_remove(nullif(current_setting('palisade.announced', true), '')::int[], high_key);
BEGIN
    IF cardinality(others) >= 16 THEN
        RETURN false;
    END IF;
    RETURN pg_try_advisory_xact_lock_shared(high_key, (token >> 31)::int)
        AND pg_try_advisory_xact_lock_shared((key & 2147483647)::int, (token & 2147483647)::int)
        AND set_config('palisade.announced', (others || high_key)::text, true) IS NOT NULL;
END
$$;

-- Returns whether a role may end this session. These are the rules of pg_terminate_backend.
CREATE OR REPLACE FUNCTION @home@.palisade_may_end_session(who name) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT @home@.palisade_is_superuser(who) OR (NOT @home@.palisade_is_superuser(session_user)
        AND (pg_has_role(who, session_user, 'USAGE') OR pg_has_role(who, 'pg_signal_backend', 'USAGE')))
$$;

-- Lets the server end this transaction when it is idle, unless each later holder could do that itself.
CREATE OR REPLACE FUNCTION @home@.palisade_limit_idle_time(lock text, is_shown boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    question text := concat('@home@/', session_user, '/', lock, '/');
    answer text := coalesce(current_setting('palisade.has_rivals', true), '');
BEGIN
    IF current_setting('idle_in_transaction_session_timeout') <> '0'
        OR (is_shown AND @home@.palisade_may_end_session(current_user)) THEN
        RETURN;
    END IF;
    -- The session remembers the last answer, because its queries are slow.
    IF is_shown AND left(answer, -1) <> question THEN
        answer := set_config('palisade.has_rivals', concat(question, @home@.palisade_has_rivals(lock)), false);
    END IF;
    IF NOT is_shown OR right(answer, 1) = 't' THEN
        PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
    END IF;
END
$$;

-- Returns whether a later holder might have a login that can't end this session. If the rules name roles, only these count.
CREATE OR REPLACE FUNCTION @home@.palisade_has_rivals(lock text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    named oid[] := ARRAY(SELECT r.oid FROM @home@.palisade_rules JOIN pg_roles AS r ON rolname = ANY (roles)
        WHERE @home@.palisade_covers(to_jsonb(locks), lock));
BEGIN
    RETURN EXISTS (SELECT FROM pg_roles WHERE rolcanlogin AND NOT @home@.palisade_may_end_session(rolname) AND CASE
        WHEN named = '{}' THEN rolname <> current_user AND @home@.palisade_marks_of(rolname) IS NOT NULL
        ELSE EXISTS (SELECT FROM unnest(named) AS role WHERE pg_has_role(rolname, role, 'USAGE')) END);
END
$$;

-- Returns how long a wait may take under statement_timeout, which can be negative, or NULL without one. No function can extend that
-- timeout, so this keeps 50 ms for ending sessions and halves the rest. In a query with several statements, statement_timestamp is
-- the start of the first one, so the deadline that it gives can be in the past.
CREATE OR REPLACE FUNCTION @home@.palisade_longest_wait() RETURNS interval LANGUAGE sql AS $$
    SELECT (least(timeout, nullif(greatest(statement_timestamp() + timeout - clock_timestamp(), '0'), '0')) - '50 ms') / 2
        FROM nullif(current_setting('statement_timeout')::interval, '0') AS timeout
$$;

-- Returns whether another session of this user has been idle in its transaction since before this statement, without a token for the
-- mark. It may belong to the caller: if a fenced scope begins inside a transaction, a pool wrapper claims on a second connection.
CREATE OR REPLACE FUNCTION @home@.palisade_has_idle_peer(key bigint) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_stat_clear_snapshot();
    SELECT EXISTS (SELECT FROM pg_stat_activity AS peer
        WHERE usename = session_user AND datname = current_database() AND state = 'idle in transaction'
            AND state_change < statement_timestamp()
            AND NOT EXISTS (SELECT FROM pg_locks WHERE pid = peer.pid AND objsubid = 2 AND classid = (key >> 31)::oid))
$$;

-- A program may release its lock before it commits. The next holder learns of the release from its grant, and sets
-- palisade.after_release to its own token. This then notes until when it ends no session, which is before its own timeouts.
CREATE OR REPLACE FUNCTION @home@.palisade_begin_grace(token bigint) RETURNS void LANGUAGE sql AS $$
    SELECT set_config('palisade.grace_end', CASE WHEN current_setting('palisade.after_release', true) = token::text
        THEN extract(epoch FROM clock_timestamp() + least('30 s', nullif(current_setting('lock_timeout')::interval, '0') * 2 / 3,
            @home@.palisade_longest_wait()))::text ELSE '' END, true)
$$;

-- Returns what is left of that time, or NULL.
CREATE OR REPLACE FUNCTION @home@.palisade_grace_left() RETURNS interval LANGUAGE sql AS $$
    SELECT nullif(greatest(to_timestamp(nullif(current_setting('palisade.grace_end', true), '')::float8) - clock_timestamp(), '0'), '0')
$$;

-- Returns whether a session with a lower token gets more time. `tag` names that token.
CREATE OR REPLACE FUNCTION @home@.palisade_spares(session int, tag bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    second bigint := extract(epoch FROM clock_timestamp());
    notes pg_catalog.regclass := to_regclass('@home@.palisade_marks_wait');
    noted bigint := pg_sequence_last_value(notes);
    waited bigint := second - (noted & 4294967295);
BEGIN
    -- A command of `palisade lock --fence postgres` has ended before its release, so nobody is left to commit.
    IF @home@.palisade_grace_left() IS NULL
        OR EXISTS (SELECT FROM pg_stat_get_activity(session) WHERE application_name ~ '^palisade:[0-9a-f]+:[0-9]+$') THEN
        RETURN false;
    END IF;
    -- A client may cancel each claim before 30 s. So the wait for one token goes on in the next claim.
    IF noted >> 32 = tag THEN
        RETURN waited < 30;
    END IF;
    PERFORM setval(notes, (tag << 32) + second) WHERE (waited BETWEEN 0 AND 60) IS NOT TRUE;
    RETURN true;
END
$$;

-- Ends the sessions whose open transaction has a lower token for this mark. Returns those that are left for the caller to try with
-- its own rights, and a NULL for each one that it has ended. It ends none for a role that may not claim. `marks` is ignored.
CREATE OR REPLACE FUNCTION @home@.palisade_end_stale(marks regclass, high_key int, low_key int, token bigint) RETURNS SETOF int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    stale int;
    shown bigint;
BEGIN
    FOR stale, shown IN
        SELECT pid, (max(objid::bigint) FILTER (WHERE objsubid = 2 AND classid = high_key::oid) << 31)
                + max(objid::bigint) FILTER (WHERE objsubid = 2 AND classid = low_key::oid) FROM pg_locks
            WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND pid <> pg_backend_pid()
            GROUP BY pid
            HAVING bool_or(relation IN (SELECT oid FROM @home@.palisade_relations() WHERE relname = 'palisade_marks'))
    LOOP
        CONTINUE WHEN (shown < token) IS NOT TRUE;
        CONTINUE WHEN @home@.palisade_spares(stale, @home@.palisade_tag(low_key::bigint, shown));
        BEGIN
            PERFORM @home@.palisade_require_claimer(@home@.palisade_caller());
            PERFORM pg_terminate_backend(stale);
            RETURN NEXT NULL;
        EXCEPTION WHEN insufficient_privilege THEN
            RETURN NEXT stale;
        END;
    END LOOP;
END
$$;

-- Writes the token as the mark, or only takes the exclusive lock of the mark. While it waits, it ends the sessions of earlier holders.
-- It gives up after the caller's lock_timeout. If it has ended a session, it waits 1 s longer, because that session needs time to exit.
CREATE OR REPLACE FUNCTION @home@.palisade_insist(cluster text, lock text, slot bigint, token bigint, writes_mark boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key bigint := @home@.palisade_key(cluster, lock, slot);
    callers_timeout text := current_setting('lock_timeout');
    patience interval := nullif(callers_timeout::interval, '0');
    began timestamptz := clock_timestamp();
    idle_timeout interval := nullif(current_setting('idle_in_transaction_session_timeout')::interval, '0');
    -- Soon after this time, the server would end a transaction that the caller has left open on another connection.
    idle_end timestamptz := began + greatest(idle_timeout / 2, idle_timeout - '1 s');
    -- An earlier holder that is merely slow gets this time for its commit. Without `writes_mark`, this is usually the call in the
    -- trigger of palisade_write_mark, whose lock_timeout is already the wait of the outer call.
    wait interval := least('1 s', CASE WHEN writes_mark THEN patience * 2 / 3 ELSE patience END, idle_end - began);
    rounds int := 0;
    extra interval := '0';
    waited interval;
    stale int;
BEGIN
    LOOP
        EXIT WHEN writes_mark AND @home@.palisade_mark(cluster, lock, slot) >= token;
        BEGIN
            wait := least(wait, @home@.palisade_longest_wait());
            PERFORM set_config('lock_timeout', greatest(1, extract(epoch FROM wait) * 1000)::int::text, true);
            IF writes_mark THEN
                PERFORM @home@.palisade_write_mark(cluster, lock, slot, token, false);
            ELSE
                PERFORM pg_advisory_xact_lock(key);
            END IF;
            PERFORM set_config('lock_timeout', callers_timeout, true);
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            -- This is measured first, so that the last round always looks for stale sessions after the end of the grace period.
            waited := clock_timestamp() - began;
            IF began + waited >= idle_end THEN
                PERFORM set_config('palisade.grace_end', '', true) WHERE @home@.palisade_has_idle_peer(key);
                idle_end := NULL;
            END IF;
            FOR stale IN SELECT @home@.palisade_end_stale(NULL::regclass, (key >> 31)::int, (key & 2147483647)::int, token) LOOP
                BEGIN
                    PERFORM pg_terminate_backend(stale);
                    extra := '1 s';
                EXCEPTION WHEN insufficient_privilege THEN
                    RAISE WARNING 'palisade: waiting for process %, which has a stale token; this role may not end it', stale;
                END;
            END LOOP;
            -- If both timeouts expire at almost the same time, PostgreSQL reports only lock_timeout and forgets the other one.
            IF waited >= least(patience + extra, nullif(current_setting('statement_timeout')::interval, '0')) THEN
                RAISE;
            END IF;
        END;
        -- The first waits are short, because other connections of the earlier holder can get in between two of them. But PostgreSQL
        -- looks for a deadlock only in a wait that is longer than deadlock_timeout.
        rounds := rounds + 1;
        wait := CASE WHEN rounds <= 3 THEN '200 ms' ELSE current_setting('deadlock_timeout')::interval + '1 s' END;
        wait := least(wait, least(began + patience + extra, idle_end) - clock_timestamp(), @home@.palisade_grace_left());
    END LOOP;
END
$$;
