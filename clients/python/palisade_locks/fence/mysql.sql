-- Fencing for MySQL 8.0.29 and MariaDB 10.11 or newer, from any programming language.
--
-- Give each table that the lock protects three triggers, for INSERT, UPDATE and DELETE:
--
--     CREATE TRIGGER orders_insert BEFORE INSERT ON orders FOR EACH ROW CALL palisade_require('<cluster ID>', 'orders/shard-7');
--
-- A new holder claims before it reads, and commits. Then it checks its token at the start of each transaction that writes:
--
--     CALL palisade_claim('<cluster ID>', 'orders/shard-7', 0, <token>);
--     COMMIT;
--
--     START TRANSACTION;
--     CALL palisade_share('<cluster ID>', 'orders/shard-7', 0, <token>);
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the procedures roll back and fail with SQLSTATE PF412. Then stop working and acquire the lock again.
-- They fail with SQLSTATE 40001 if the transaction has read before its check, and an earlier holder has written since. Repeat it.
--
-- Run this file when you start to fence a database. Run it again, as the same user, after an upgrade of Palisade: it then replaces
-- the procedures that have changed, and keeps the marks. MySQL has to drop a procedure to replace it, so a write at that moment fails.
--
-- To rebuild a table without a gap, fill a new table, give it the triggers, and swap the two with RENAME TABLE. A table with
-- triggers can't move to another database. Never empty palisade_marks, because a stale token could then claim again.
DELIMITER //

-- Fails if the table of the marks has disappeared. An empty one would accept each token.
CREATE PROCEDURE IF NOT EXISTS palisade_check_not_lost()
IF EXISTS (SELECT 1 FROM information_schema.routines WHERE routine_schema = database() AND routine_name = 'palisade_raise')
    AND NOT EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = database() AND table_name = 'palisade_marks')
THEN
    SIGNAL SQLSTATE 'PF410' SET MYSQL_ERRNO = 30410, MESSAGE_TEXT =
        'palisade: palisade_marks was lost; stop all writers, DROP PROCEDURE palisade_raise, run this again, and set the marks';
END IF//

CALL palisade_check_not_lost()//

CREATE TABLE IF NOT EXISTS palisade_marks (
    -- The columns are binary, because the default collation treats "Orders" and "orders" as equal.
    cluster varbinary(64) NOT NULL,
    lock_name varbinary(512) NOT NULL,
    slot int unsigned NOT NULL,
    mark bigint NOT NULL CHECK (mark BETWEEN 1 AND 9007199254740991),
    -- The random name of the connection that last called palisade_admit with this token.
    writer varbinary(36),
    calls bigint unsigned NOT NULL DEFAULT 0,
    PRIMARY KEY (cluster, lock_name, slot)
) ENGINE = InnoDB//

-- Has the last accepted check of each connection for each mark. A transaction that locks a mark also locks its row here, so the next
-- holder can find it. Each connection has the lowest free number as its seat. So new connections reuse the rows of closed ones.
-- The seat 4294967295 is no connection; see palisade_note_handover.
CREATE TABLE IF NOT EXISTS palisade_seats (
    cluster varbinary(64) NOT NULL,
    lock_name varbinary(512) NOT NULL,
    slot int unsigned NOT NULL,
    seat int unsigned NOT NULL,
    session_id bigint unsigned NOT NULL,
    token bigint NOT NULL,
    -- The random name of the connection, or NULL if it has only claimed.
    writer varbinary(36),
    is_shared boolean NOT NULL,
    checked_at datetime(6) NOT NULL,
    PRIMARY KEY (cluster, lock_name, slot, seat)
) ENGINE = InnoDB//

-- Has each table on which a claim has seen the triggers. They vanish when the table is rebuilt, but its name stays here.
CREATE TABLE IF NOT EXISTS palisade_protected (
    table_name varchar(64) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL PRIMARY KEY
) ENGINE = InnoDB//

-- Fails unless the table is known to use InnoDB. With another engine, a rollback could undo a raised mark and keep the write.
CREATE PROCEDURE IF NOT EXISTS palisade_check_engine(of_table varchar(64) CHARACTER SET utf8mb4)
BEGIN
    DECLARE is_safe boolean;
    DECLARE message varchar(128) CHARACTER SET utf8mb4;
    SELECT min(engine <=> 'InnoDB') INTO is_safe FROM information_schema.tables
        WHERE table_schema = database() AND table_name = of_table;
    IF is_safe IS NOT TRUE THEN
        SET message = concat('palisade: the ENGINE of ', of_table, IF(is_safe IS NULL, ' could not be read', ' is not InnoDB'));
        SIGNAL SQLSTATE 'PF500' SET MYSQL_ERRNO = 30500, MESSAGE_TEXT = message;
    END IF;
END//

-- Checks the engines of the protected tables, and sets @palisade_protected to their number. If a write could change one of them
-- without a trigger, @palisade_gap says how. `all_protected` gets their names in hex, each between two slashes.
CREATE PROCEDURE IF NOT EXISTS palisade_check_triggers(OUT all_protected longblob)
BEGIN
    DECLARE protected, parent varchar(64) CHARACTER SET utf8mb4;
    DECLARE parents longblob DEFAULT '';
    DECLARE own_parents longblob;
    DECLARE event_count int;
    DECLARE is_done boolean DEFAULT FALSE;
    DECLARE protected_tables CURSOR FOR
        SELECT min(event_object_table), count(DISTINCT event_manipulation) FROM information_schema.triggers
            WHERE event_object_schema = database() AND locate('palisade_require', lower(action_statement)) > 0
            GROUP BY hex(event_object_table);
    DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_done = TRUE;
    SET @palisade_protected = 0, @palisade_gap = NULL, all_protected = '/';
    OPEN protected_tables;
    each_table: LOOP
        FETCH protected_tables INTO protected, event_count;
        IF is_done THEN
            LEAVE each_table;
        END IF;
        CALL palisade_check_engine(protected);
        SET @palisade_protected = @palisade_protected + 1, all_protected = concat(all_protected, hex(protected), '/');
        IF event_count < 3 THEN
            SET @palisade_gap = concat(protected, ' needs triggers for all of INSERT, UPDATE and DELETE');
        END IF;
        -- The changes that a foreign key makes run no triggers.
        SELECT group_concat(DISTINCT hex(referenced_table_name), '/' SEPARATOR '') INTO own_parents
            FROM information_schema.referential_constraints
            WHERE constraint_schema = database() AND table_name = protected
                AND (update_rule IN ('CASCADE', 'SET NULL') OR delete_rule IN ('CASCADE', 'SET NULL'));
        SET parents = concat(parents, coalesce(own_parents, ''));
    END LOOP;
    WHILE parents <> '' DO
        IF locate(concat('/', substring_index(parents, '/', 1), '/'), all_protected) = 0 THEN
            SET parent = unhex(substring_index(parents, '/', 1));
            SET @palisade_gap = concat(parent, ' needs the triggers, because a foreign key cascades from it');
        END IF;
        SET parents = substring(parents, length(substring_index(parents, '/', 1)) + 2);
    END WHILE;
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_check_tables */ //

-- Works like palisade_check_triggers, and also sets @palisade_gap if a table has lost its triggers. @palisade_unrecorded gets the
-- names that palisade_protected lacks. The files of earlier releases leave this procedure and palisade_take_over in place.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_check_tables()
BEGIN
    DECLARE recorded varchar(64) CHARACTER SET utf8mb4;
    DECLARE unrecorded longblob;
    DECLARE is_lost, is_done boolean DEFAULT FALSE;
    DECLARE recorded_tables CURSOR FOR SELECT table_name FROM palisade_protected;
    DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_done = TRUE;
    CALL palisade_check_triggers(unrecorded);
    OPEN recorded_tables;
    each_table: LOOP
        FETCH recorded_tables INTO recorded;
        IF is_done THEN
            LEAVE each_table;
        END IF;
        IF locate(concat('/', hex(recorded), '/'), unrecorded) > 0 THEN
            SET unrecorded = replace(unrecorded, concat('/', hex(recorded), '/'), '/');
            ITERATE each_table;
        END IF;
        SELECT count(*) INTO is_lost FROM information_schema.tables
            WHERE table_schema = database() AND table_name = recorded AND hex(table_name) = hex(recorded) AND table_type <> 'VIEW';
        IF is_lost THEN
            SET @palisade_gap = concat(recorded, ' lost its triggers; add them, or delete it from palisade_protected');
        END IF;
    END LOOP;
    SET @palisade_unrecorded = substring(unrecorded, 2);
END//

-- Adds the names in @palisade_unrecorded to palisade_protected. It commits them, so that a frozen holder can't keep them locked.
-- The caller must have no open transaction, and must restore innodb_lock_wait_timeout after an error.
CREATE PROCEDURE IF NOT EXISTS palisade_record_tables()
BEGIN
    DECLARE patience bigint DEFAULT @@innodb_lock_wait_timeout;
    DECLARE unrecorded longblob DEFAULT @palisade_unrecorded;
    SET @palisade_unrecorded = NULL, SESSION innodb_lock_wait_timeout = 1;
    BEGIN
        -- A SERIALIZABLE transaction locks the names that it has checked. A later claim then records the new ones.
        DECLARE EXIT HANDLER FOR 1205, 1213 ROLLBACK AND NO CHAIN NO RELEASE;
        WHILE unrecorded <> '' DO
            INSERT INTO palisade_protected VALUES (unhex(substring_index(unrecorded, '/', 1)))
                ON DUPLICATE KEY UPDATE table_name = table_name;
            COMMIT AND NO CHAIN NO RELEASE;
            SET unrecorded = substring(unrecorded, locate('/', concat(unrecorded, '/')) + 1);
        END WHILE;
    END;
    SET SESSION innodb_lock_wait_timeout = patience;
END//

-- Sets @palisade_multi_primary to whether several servers accept writes. The variables exist only on servers with these features.
CREATE PROCEDURE IF NOT EXISTS palisade_find_other_primaries()
BEGIN
    SET @palisade_multi_primary = FALSE;
    BEGIN
        DECLARE EXIT HANDLER FOR 1193 BEGIN END;
        PREPARE palisade_setting FROM 'SET @palisade_multi_primary = @@global.wsrep_on';
        EXECUTE palisade_setting;
        DEALLOCATE PREPARE palisade_setting;
    END;
    BEGIN
        DECLARE EXIT HANDLER FOR 1193 BEGIN END;
        PREPARE palisade_setting FROM
            'SET @palisade_multi_primary = @palisade_multi_primary OR NOT @@global.group_replication_single_primary_mode';
        EXECUTE palisade_setting;
        DEALLOCATE PREPARE palisade_setting;
    END;
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_check_settings */ //

-- Fails if a crash could undo a commit. The tables are slow to look up, so only a connection's first call with a token checks them.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_check_settings(is_first_call boolean)
BEGIN
    DECLARE unsafe varchar(128);
    IF @@global.innodb_flush_log_at_trx_commit NOT IN (1, 3) THEN
        SET unsafe = 'innodb_flush_log_at_trx_commit is not 1';
    ELSEIF @@global.log_bin AND @@global.sync_binlog <> 1 THEN
        -- After a crash, the server rolls back the transactions that are missing from the binary log.
        SET unsafe = 'sync_binlog is not 1';
    END IF;
    IF unsafe IS NOT NULL THEN
        SET unsafe = concat('palisade: ', unsafe, ', so a crash could lose the high-water mark');
        SIGNAL SQLSTATE 'PF500' SET MYSQL_ERRNO = 30500, MESSAGE_TEXT = unsafe;
    END IF;
    IF is_first_call THEN
        -- This gives a missing table its usual error.
        SELECT min(NULL) INTO unsafe FROM palisade_marks WHERE FALSE;
        CALL palisade_check_engine('palisade_marks');
        CALL palisade_check_engine('palisade_seats');
        CALL palisade_check_tables();
        CALL palisade_find_other_primaries();
    END IF;
END//

-- Records an accepted check in palisade_seats. The kind is 'claim', 'share' or 'admit'.
CREATE PROCEDURE IF NOT EXISTS palisade_announce(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, presented bigint, kind varbinary(5)
)
BEGIN
    DECLARE slot_key varbinary(18) DEFAULT concat(',', left(sha2(concat(of_cluster, '/', of_lock), 256), 16), ':');
    DECLARE slots longblob DEFAULT coalesce(@palisade_slots, '');
    DECLARE own varbinary(36) DEFAULT IF(kind = 'claim', NULL, @palisade_writer);
    DECLARE own_seat int unsigned DEFAULT @palisade_seat;
    -- Some versions of Galera refuse GET_LOCK. The connection then has no seat.
    DECLARE EXIT HANDLER FOR 1105, 1235 SET @palisade_seat = NULL;
    IF NOT is_used_lock(concat('palisade seat ', coalesce(own_seat, 0))) <=> connection_id() THEN
        SET own_seat = 0;
        WHILE get_lock(concat('palisade seat ', own_seat), 0) = 0 DO
            SET own_seat = own_seat + 1;
        END WHILE;
    END IF;
    SET @palisade_seat = own_seat;
    INSERT INTO palisade_seats (cluster, lock_name, slot, seat, session_id, token, writer, is_shared, checked_at)
        VALUES (of_cluster, of_lock, of_slot, own_seat, connection_id(), presented, own, kind = 'share', utc_timestamp(6))
        ON DUPLICATE KEY UPDATE writer = coalesce(own, IF(token = presented, writer, NULL)), token = presented,
            is_shared = IF(own IS NULL, is_shared, kind = 'share'), session_id = connection_id(), checked_at = utc_timestamp(6);
    -- The triggers need the slot, because a search for it could lock the rows of other slots. This list has the last 1,000 locks
    -- whose slot isn't 0, in 27 bytes each.
    IF own IS NOT NULL THEN
        SET slots = insert(slots, locate(slot_key, slots), 27, '');
        SET @palisade_slots = left(concat(IF(of_slot = 0, '', concat(slot_key, lpad(of_slot, 9, '0'))), slots), 27000);
    END IF;
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_find_stale */ //

-- Looks for open transactions with a lower token, and ends their sessions if asked to. `oldest` is the time of their first check,
-- or NULL if it has found or ended none. This runs transactions of its own, because only READ UNCOMMITTED shows their tokens.
--
-- A transaction that raises the mark locks all seats in palisade_note_handover, even those of idle connections and of the caller.
-- So only the highest token with a locked seat counts. If lower ones have locked their own seats, the next call finds them.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_find_stale(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, presented bigint, must_end boolean, OUT oldest datetime(6)
)
BEGIN
    DECLARE stale_seat int unsigned;
    DECLARE stale_session bigint unsigned;
    DECLARE since datetime(6);
    DECLARE seat_token, highest bigint DEFAULT 0;
    DECLARE is_unlocked, is_done boolean DEFAULT FALSE;
    DECLARE candidates CURSOR FOR SELECT seat, session_id, checked_at FROM palisade_seats
        WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot ORDER BY token DESC;
    DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_done = TRUE;
    -- The session has ended by itself, or the owner of this procedure may not end it.
    DECLARE CONTINUE HANDLER FOR 1094 BEGIN END;
    DECLARE CONTINUE HANDLER FOR 1095 SET since = NULL;
    SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
    START TRANSACTION;
    OPEN candidates;
    each_seat: LOOP
        FETCH candidates INTO stale_seat, stale_session, since;
        IF is_done THEN
            LEAVE each_seat;
        END IF;
        -- The log format STATEMENT refuses FOR UPDATE under the two lower levels.
        ROLLBACK AND NO CHAIN NO RELEASE;
        SET TRANSACTION ISOLATION LEVEL REPEATABLE READ;
        START TRANSACTION;
        -- With a timeout of 0, MariaDB fails instead of skipping a locked row.
        /*M! SET STATEMENT innodb_lock_wait_timeout = 1 FOR */ SELECT count(*) INTO is_unlocked FROM palisade_seats
            WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat = stale_seat FOR UPDATE SKIP LOCKED;
        ROLLBACK AND NO CHAIN NO RELEASE;
        SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
        START TRANSACTION;
        -- The connection may have got a newer token since the cursor was opened.
        SELECT max(token) INTO seat_token FROM palisade_seats
            WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat = stale_seat;
        IF is_unlocked OR (seat_token >= highest) IS NOT TRUE THEN
            ITERATE each_seat;
        END IF;
        SET highest = seat_token;
        IF seat_token < presented AND stale_session <> connection_id()
            AND is_used_lock(concat('palisade seat ', stale_seat)) = stale_session THEN
            IF must_end THEN
                KILL CONNECTION stale_session;
            END IF;
            SET oldest = coalesce(least(since, oldest), since, oldest);
        END IF;
    END LOOP;
    ROLLBACK AND NO CHAIN NO RELEASE;
END//

-- Raises the high-water mark to the token, unless it is higher. Returns it in `known`, and leaves its row locked.
CREATE PROCEDURE IF NOT EXISTS palisade_store(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, token bigint, own varbinary(36), OUT known bigint
)
BEGIN
    -- The row changes each time. Galera and Group Replication notice a conflict between two servers only in changed rows.
    INSERT INTO palisade_marks (cluster, lock_name, slot, mark, writer, calls) VALUES (of_cluster, of_lock, of_slot, token, own, 1)
        ON DUPLICATE KEY UPDATE writer = IF(mark > token, writer, coalesce(own, IF(mark = token, writer, NULL))),
            mark = greatest(mark, token), calls = calls + 1;
    -- A plain SELECT could read an old snapshot under REPEATABLE READ.
    SELECT mark INTO known FROM palisade_marks WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot FOR UPDATE;
END//

-- Locks the row of the mark, and returns the mark. If there is none, the token becomes it. An existing row stays as it is, so a
-- snapshot still shows its earlier version.
CREATE PROCEDURE IF NOT EXISTS palisade_lock_mark(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, token bigint, OUT known bigint
)
BEGIN
    INSERT INTO palisade_marks (cluster, lock_name, slot, mark) VALUES (of_cluster, of_lock, of_slot, token)
        ON DUPLICATE KEY UPDATE calls = calls;
    SELECT mark INTO known FROM palisade_marks WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot FOR UPDATE;
END//

-- Each accepted check changes its seat or the row of its mark. This returns a checksum of these rows as the snapshot shows them.
CREATE PROCEDURE IF NOT EXISTS palisade_sum_checks(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, OUT total bigint
)
BEGIN
    SELECT coalesce(max(calls), 0) INTO total FROM palisade_marks WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot;
    SELECT total + coalesce(sum(crc32(concat_ws('/', seat, token, checked_at))), 0) INTO total FROM palisade_seats
        WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat < 4294967295 AND token > 0;
END//

-- Stores the present value of that checksum before the mark is raised, in the column session_id of the seat 4294967295. A snapshot
-- with the same checksum has all transactions of the earlier holders. The caller must have locked the mark.
CREATE PROCEDURE IF NOT EXISTS palisade_note_handover(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, presented bigint
)
BEGIN
    DECLARE total bigint;
    DECLARE CONTINUE HANDLER FOR 1062 BEGIN END;
    -- Reading the seats locks the gaps between them. Without a first and a last row, that would block the seats of other marks.
    INSERT INTO palisade_seats VALUES (of_cluster, of_lock, of_slot, 0, 0, 0, NULL, FALSE, utc_timestamp(6));
    INSERT INTO palisade_seats VALUES (of_cluster, of_lock, of_slot, 4294967295, 0, 0, NULL, FALSE, utc_timestamp(6));
    SELECT calls INTO total FROM palisade_marks WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot FOR UPDATE;
    -- The first row is read by its key. In a range, MySQL would also lock the gap before it.
    SELECT total + coalesce(sum(crc32(concat_ws('/', seat, token, checked_at))), 0) INTO total FROM palisade_seats
        WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat = 0 AND token > 0 LOCK IN SHARE MODE;
    SELECT total + coalesce(sum(crc32(concat_ws('/', seat, token, checked_at))), 0) INTO total FROM palisade_seats FORCE INDEX (PRIMARY)
        WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat > 0 AND seat < 4294967295 AND token > 0
        LOCK IN SHARE MODE;
    UPDATE palisade_seats SET session_id = total, token = presented
        WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat = 4294967295;
END//

-- Finds out whether the snapshot of this transaction lacks a transaction of an earlier holder. It takes a snapshot if there is none,
-- so call it after the wait for the mark. @palisade_behind has the checksums of such snapshots in which this connection has claimed.
CREATE PROCEDURE IF NOT EXISTS palisade_check_snapshot(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, presented bigint, OUT is_behind boolean
)
BEGIN
    DECLARE seen_mark, seen, handed_over bigint;
    SET is_behind = FALSE;
    SELECT max(mark) INTO seen_mark FROM palisade_marks WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot;
    IF NOT seen_mark <=> presented THEN
        CALL palisade_sum_checks(of_cluster, of_lock, of_slot, seen);
        -- The first holder has no handover.
        SELECT coalesce(max(session_id), 0) INTO handed_over FROM palisade_seats
            WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot AND seat = 4294967295 AND token = presented
            LOCK IN SHARE MODE;
        SET is_behind = seen <> handed_over;
    ELSEIF @palisade_behind IS NOT NULL THEN
        CALL palisade_sum_checks(of_cluster, of_lock, of_slot, seen);
        SET is_behind = find_in_set(seen, @palisade_behind) > 0;
    END IF;
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_take_over */ //

-- Works like palisade_store for a claim, and ends the sessions of earlier holders that block it. It rolls back between its steps,
-- so the caller must have no open transaction. It gives up after the caller's timeouts. If it has ended a session, it waits 5 s
-- longer, because that session keeps its locks until it has rolled back.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_take_over(
    of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, token bigint, OUT known bigint
)
take_over: BEGIN
    DECLARE patience bigint DEFAULT @@innodb_lock_wait_timeout;
    DECLARE began datetime(6) DEFAULT utc_timestamp(6);
    -- A program may release its lock before it commits. The next holder then sets @palisade_after_release to its own token.
    DECLARE grace_seconds double DEFAULT IF(@palisade_after_release = token,
        greatest(1, least(30, patience * 2 / 3 /*M! , coalesce(nullif(@@max_statement_time, 0) / 2, 30) */)), 1);
    DECLARE oldest datetime(6);
    DECLARE has_ended boolean DEFAULT FALSE;
    DECLARE EXIT HANDLER FOR SQLEXCEPTION
    BEGIN
        SET SESSION innodb_lock_wait_timeout = patience;
        RESIGNAL;
    END;
    ROLLBACK AND NO CHAIN NO RELEASE;
    IF @palisade_unrecorded <> '' THEN
        CALL palisade_record_tables();
    END IF;
    -- A repeated or stale claim takes only a shared lock. Otherwise it would wait for the transactions of the current holder.
    SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
    START TRANSACTION;
    SELECT max(mark) INTO known FROM palisade_marks WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot;
    IF known >= token THEN
        SELECT max(mark) INTO known FROM palisade_marks
            WHERE cluster = of_cluster AND lock_name = of_lock AND slot = of_slot LOCK IN SHARE MODE;
    END IF;
    ROLLBACK AND NO CHAIN NO RELEASE;
    IF known >= token THEN
        LEAVE take_over;
    END IF;
    -- The transactions that are open now get this time for their commit. This loop polls, because MySQL's lock timeout can be 1 s late.
    CALL palisade_find_stale(of_cluster, of_lock, of_slot, token, FALSE, oldest);
    WHILE oldest < began AND timestampdiff(MICROSECOND, began, utc_timestamp(6)) < grace_seconds * 1e6 DO
        DO sleep(0.02);
        CALL palisade_find_stale(of_cluster, of_lock, of_slot, token, FALSE, oldest);
    END WHILE;
    IF oldest < began THEN
        CALL palisade_find_stale(of_cluster, of_lock, of_slot, token, TRUE, oldest);
        SET has_ended = oldest IS NOT NULL;
    END IF;
    -- New shared locks queue behind this wait, so busy stale writers can't prolong it.
    SET known = NULL;
    SET SESSION innodb_lock_wait_timeout = 1;
    WHILE known IS NULL DO
        BEGIN
            -- MariaDB applies max_statement_time (error 1969) to each statement of a procedure, and not to the whole call.
            DECLARE EXIT HANDLER FOR 1205, 1969
            BEGIN
                ROLLBACK AND NO CHAIN NO RELEASE;
                CALL palisade_find_stale(of_cluster, of_lock, of_slot, token, TRUE, oldest);
                SET has_ended = has_ended OR oldest IS NOT NULL;
                IF timestampdiff(MICROSECOND, began, utc_timestamp(6)) / 1e6 - IF(has_ended, 5, 0)
                    >= least(patience, coalesce(/*M! nullif(@@max_statement_time, 0), */ patience)) THEN
                    RESIGNAL;
                END IF;
            END;
            START TRANSACTION;
            CALL palisade_lock_mark(of_cluster, of_lock, of_slot, token, known);
        END;
    END WHILE;
    SET SESSION innodb_lock_wait_timeout = patience;
    IF known < token THEN
        CALL palisade_note_handover(of_cluster, of_lock, of_slot, token);
    END IF;
    IF known <= token THEN
        CALL palisade_store(of_cluster, of_lock, of_slot, token, NULL, known);
        CALL palisade_announce(of_cluster, of_lock, of_slot, token, 'claim');
    END IF;
    IF @@autocommit THEN
        COMMIT AND NO CHAIN NO RELEASE;
    END IF;
END//

-- Rolls back a transaction whose snapshot is too old, and fails. Without the claim, a busy earlier holder would make each repetition
-- fail too.
CREATE PROCEDURE IF NOT EXISTS palisade_start_over(of_cluster varbinary(64), of_lock varbinary(512), of_slot int unsigned, token bigint)
BEGIN
    DECLARE known bigint;
    CALL palisade_take_over(of_cluster, of_lock, of_slot, token, known);
    COMMIT AND NO CHAIN NO RELEASE;
    SET @palisade_behind = NULL;
    SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213,
        MESSAGE_TEXT = 'palisade: the snapshot of this transaction lacks the last write of an earlier holder; repeat the transaction';
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_check */ //

-- Accepts or rejects a token. The kind is 'claim', 'share' or 'admit'. Use the three procedures with these names instead.
--
-- All parameters are long texts. Otherwise a server without strict mode would cut a name, or turn '12abc' into 12. The character
-- set gives a name the same bytes, whichever character set the client uses.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_check(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    presented longtext CHARACTER SET utf8mb4, kind varbinary(5)
)
checking: BEGIN
    DECLARE cluster_bytes varbinary(64);
    DECLARE lock_bytes varbinary(512);
    DECLARE slot_number int unsigned;
    DECLARE token, known, total bigint;
    DECLARE checked varbinary(512);
    DECLARE oldest datetime(6);
    -- @palisade_seen lists the last 200 holds whose claim this connection has made or seen. Its later snapshots have that claim.
    DECLARE hold varbinary(17);
    DECLARE is_seen, is_behind, is_raised boolean DEFAULT FALSE;
    DECLARE is_in_transaction boolean DEFAULT kind <> 'claim';
    DECLARE is_read_only boolean DEFAULT FALSE;
    DECLARE message varchar(128) CHARACTER SET utf8mb4;
    -- An error alone would leave the transaction open, and the triggers would still accept the previous token of this connection.
    DECLARE EXIT HANDLER FOR SQLEXCEPTION
    BEGIN
        SET @palisade_writer = NULL, @palisade_checked_for = NULL, @palisade_shared_for = NULL;
        ROLLBACK;
        RESIGNAL;
    END;
    IF length(presented) BETWEEN 1 AND 16 AND presented NOT REGEXP '[^0-9]' THEN
        SET token = presented;
    END IF;
    IF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        SIGNAL SQLSTATE 'PF400' SET MYSQL_ERRNO = 30400,
            MESSAGE_TEXT = 'palisade: the token must be a whole number from 1 to 9007199254740991';
    END IF;
    IF NOT coalesce(length(of_cluster) <= 64 AND length(of_lock) <= 512
            AND length(of_slot) BETWEEN 1 AND 9 AND of_slot NOT REGEXP '[^0-9]', FALSE) THEN
        SIGNAL SQLSTATE 'PF400' SET MYSQL_ERRNO = 30400,
            MESSAGE_TEXT = 'palisade: this needs a cluster ID, a lock name of up to 512 bytes, and the number of a slot';
    END IF;
    SET cluster_bytes = of_cluster, lock_bytes = of_lock, slot_number = of_slot, checked = concat(token, '/', database()),
        hold = concat(left(sha2(concat_ws('/', checked, cluster_bytes, slot_number, lock_bytes), 256), 16), ','),
        is_seen = coalesce(locate(hold, @palisade_seen), 0) > 0;
    -- This bounds a frozen transaction that no claim ends. Only MariaDB has a timeout for exactly this.
    -- @palisade_set_timeout tells a pool wrapper to turn it off again before other code uses the connection.
    IF FALSE /*M! OR @@idle_write_transaction_timeout + @@idle_transaction_timeout = 0 */ THEN
        SET @palisade_set_timeout = TRUE /*M! , SESSION idle_write_transaction_timeout = 30 */;
    END IF;
    SET @palisade_writer = coalesce(@palisade_writer, uuid());
    IF kind = 'claim' THEN
        BEGIN
            DECLARE EXIT HANDLER FOR 1568 SET is_in_transaction = TRUE;
            SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
        END;
        IF NOT is_in_transaction THEN
            CALL palisade_check_settings(NOT checked <=> @palisade_checked_for);
        END IF;
    ELSE
        -- Without a transaction, the row lock would end before the caller writes. A savepoint survives only inside a transaction.
        BEGIN
            DECLARE EXIT HANDLER FOR 1305 SIGNAL SQLSTATE 'PF425' SET MYSQL_ERRNO = 30425, MESSAGE_TEXT = message;
            SET message = concat('palisade: palisade_', kind, ' ran outside a transaction; start one first');
            SAVEPOINT palisade_admit;
            RELEASE SAVEPOINT palisade_admit;
        END;
    END IF;
    IF kind = 'share' THEN
        -- A read-only transaction can't take a seat, and needs no check. No variable shows START TRANSACTION READ ONLY.
        BEGIN
            DECLARE EXIT HANDLER FOR 1792 SET is_read_only = TRUE;
            UPDATE palisade_marks SET calls = calls WHERE FALSE;
        END;
        IF is_read_only THEN
            -- Without autocommit, a transaction starts at its first table. Until then, SET TRANSACTION could make it writable.
            SELECT min(mark) INTO known FROM palisade_marks WHERE FALSE;
            LEAVE checking;
        END IF;
        SELECT max(mark) INTO known FROM palisade_marks
            WHERE cluster = cluster_bytes AND lock_name = lock_bytes AND slot = slot_number LOCK IN SHARE MODE;
        IF known = token AND NOT is_seen THEN
            CALL palisade_check_snapshot(cluster_bytes, lock_bytes, slot_number, token, is_behind);
        END IF;
    ELSEIF is_in_transaction THEN
        IF is_seen THEN
            UPDATE palisade_marks SET writer = IF(kind = 'admit', @palisade_writer, writer), calls = calls + 1
                WHERE cluster = cluster_bytes AND lock_name = lock_bytes AND slot = slot_number AND mark = token;
            SET is_seen = row_count() = 1, known = token;
        END IF;
        IF NOT is_seen THEN
            BEGIN
                -- With innodb_snapshot_isolation, MariaDB itself refuses to lock a row that has changed since the snapshot.
                DECLARE EXIT HANDLER FOR 1020 CALL palisade_start_over(cluster_bytes, lock_bytes, slot_number, token);
                -- Stale sessions can't be found from inside a transaction. But a timeout rolls it back anyway, so this ends them
                -- then. Otherwise each repetition would time out too.
                DECLARE EXIT HANDLER FOR 1205, 1969
                BEGIN
                    ROLLBACK AND NO CHAIN NO RELEASE;
                    CALL palisade_find_stale(cluster_bytes, lock_bytes, slot_number, token, TRUE, oldest);
                    RESIGNAL;
                END;
                CALL palisade_lock_mark(cluster_bytes, lock_bytes, slot_number, token, known);
                SET is_raised = known < token;
                IF is_raised THEN
                    CALL palisade_note_handover(cluster_bytes, lock_bytes, slot_number, token);
                END IF;
                IF known <= token THEN
                    CALL palisade_check_snapshot(cluster_bytes, lock_bytes, slot_number, token, is_behind);
                    CALL palisade_store(cluster_bytes, lock_bytes, slot_number, token, IF(kind = 'admit', @palisade_writer, NULL), known);
                END IF;
            END;
        END IF;
    ELSE
        CALL palisade_take_over(cluster_bytes, lock_bytes, slot_number, token, known);
    END IF;
    IF known > token THEN
        SET message = concat('palisade: stale token ', token, ', the lowest accepted is ', known, '; acquire the lock again');
        SIGNAL SQLSTATE 'PF412' SET MYSQL_ERRNO = 30412, MESSAGE_TEXT = message;
    ELSEIF NOT known <=> token THEN
        SIGNAL SQLSTATE 'PF428' SET MYSQL_ERRNO = 30428,
            MESSAGE_TEXT = 'palisade: this token has not claimed in this database; call palisade_claim and commit first';
    END IF;
    IF is_in_transaction THEN
        -- This can take the snapshot of the transaction, so it comes after the wait for the mark.
        CALL palisade_check_settings(NOT checked <=> @palisade_checked_for OR @palisade_gap IS NOT NULL AND kind = 'share');
    END IF;
    SET @palisade_checked_for = checked;
    IF kind = 'share' AND (@palisade_multi_primary OR @palisade_gap IS NOT NULL) THEN
        SET message = left(concat('palisade: ', coalesce(@palisade_gap,
            'a shared lock does not reach the other primaries of Galera or Group Replication; use palisade_admit')), 128);
        SIGNAL SQLSTATE 'PF500' SET MYSQL_ERRNO = 30500, MESSAGE_TEXT = message;
    END IF;
    IF is_behind AND kind <> 'claim' THEN
        CALL palisade_start_over(cluster_bytes, lock_bytes, slot_number, token);
    END IF;
    IF is_in_transaction THEN
        CALL palisade_announce(cluster_bytes, lock_bytes, slot_number, token, kind);
    END IF;
    IF NOT is_seen THEN
        IF is_behind THEN
            -- A claim with an old snapshot is right as long as its transaction does nothing else.
            CALL palisade_sum_checks(cluster_bytes, lock_bytes, slot_number, total);
            SET @palisade_behind = left(concat_ws(',', total, @palisade_behind), 3400);
        END IF;
        -- If a transaction has raised the mark, the next check may be in the same one, which can still roll back.
        SET is_seen = NOT (is_raised OR (kind = 'claim' AND is_in_transaction) OR hold <=> @palisade_raised),
            @palisade_raised = IF(is_raised, hold, NULL),
            @palisade_seen = left(concat(IF(is_seen, hold, ''), coalesce(@palisade_seen, '')), 3400);
    END IF;
    SET @palisade_shared_for = IF(kind = 'share' AND is_seen,
        CAST(json_array(database(), of_cluster, of_lock, of_slot, presented) AS binary), NULL);
    IF kind <> 'claim' AND @palisade_warning IS NULL AND (@palisade_protected = 0 OR @palisade_gap IS NOT NULL) THEN
        SET message = left(concat('palisade: ', coalesce(@palisade_gap,
            'found no trigger that calls palisade_require, so a stale write after an implicit commit is accepted')), 128);
        SET @palisade_warning = message;
        -- Some drivers turn a warning into an error, which would break the programs that call palisade_admit.
        IF kind = 'share' THEN
            SIGNAL SQLSTATE '01000' SET MYSQL_ERRNO = 30100, MESSAGE_TEXT = message;
        END IF;
    END IF;
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_check_again */ //

-- Does the work of palisade_share. Each statement of a procedure is slow. So a call that repeats the last check of its connection
-- only locks the mark and the seat. If anything else has changed, or the token isn't the mark, palisade_check decides.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_check_again(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    presented longtext CHARACTER SET utf8mb4
)
checking: BEGIN
    IF @palisade_shared_for <=> CAST(json_array(database(), of_cluster, of_lock, of_slot, presented) AS binary)
        AND @palisade_gap IS NULL AND is_used_lock(concat('palisade seat ', coalesce(@palisade_seat, 0))) = connection_id()
        AND @@global.innodb_flush_log_at_trx_commit = 1 AND (@@global.sync_binlog = 1 OR NOT @@global.log_bin)
    THEN
        IF FALSE /*M! OR @@idle_write_transaction_timeout + @@idle_transaction_timeout = 0 */ THEN
            SET @palisade_set_timeout = TRUE /*M! , SESSION idle_write_transaction_timeout = 30 */;
        END IF;
        BEGIN
            -- The token isn't the mark, or no transaction is open, or it is read-only.
            DECLARE EXIT HANDLER FOR 1048, 1305, 1792 BEGIN END;
            DECLARE EXIT HANDLER FOR SQLEXCEPTION
            BEGIN
                SET @palisade_writer = NULL, @palisade_checked_for = NULL, @palisade_shared_for = NULL;
                ROLLBACK;
                RESIGNAL;
            END;
            IF @@autocommit /*M! AND NOT @@in_transaction */ THEN
                SAVEPOINT palisade_admit;
                RELEASE SAVEPOINT palisade_admit;
            END IF;
            -- A rollback may have removed the row. An UPDATE would then lock its gap, and block other seats.
            -- The subquery locks the mark before the seat. The other order could deadlock with palisade_note_handover.
            INSERT INTO palisade_seats (cluster, lock_name, slot, seat, session_id, token, writer, is_shared, checked_at)
                VALUES (of_cluster, of_lock, of_slot, @palisade_seat, connection_id(),
                    (SELECT m.mark FROM palisade_marks AS m
                        WHERE m.cluster = of_cluster AND m.lock_name = of_lock AND m.slot = of_slot AND m.mark = presented LOCK IN SHARE MODE),
                    @palisade_writer, TRUE, utc_timestamp(6))
                ON DUPLICATE KEY UPDATE session_id = connection_id(), token = presented, writer = @palisade_writer, is_shared = TRUE,
                    checked_at = utc_timestamp(6);
            LEAVE checking;
        END;
    END IF;
    CALL palisade_check(of_cluster, of_lock, of_slot, presented, 'share');
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_require */ //

-- The triggers call this. It fails unless this connection has called palisade_share for the lock, or has made its last accepted
-- palisade_admit, and no newer holder has claimed since. It locks the mark again. So it also fences the writes after an ignored
-- error, or after a statement that commits implicitly.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_require(of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4)
BEGIN
    -- This runs for each row, and each variable adds to its time.
    DECLARE slot_number int unsigned DEFAULT 0;
    DECLARE has_shared, is_current boolean;
    DECLARE CONTINUE HANDLER FOR NOT FOUND BEGIN END;
    IF @palisade_seat IS NOT NULL THEN
        IF @palisade_slots <> '' THEN
            SET slot_number = locate(concat(',', left(sha2(concat(of_cluster, '/', of_lock), 256), 16), ':'), @palisade_slots);
            SET slot_number = IF(slot_number = 0, '0', substring(@palisade_slots, slot_number + 18, 9));
        END IF;
        -- The locks of a refused write stay until the rollback, and would delay the current holder. So the snapshot comes first.
        SELECT is_shared INTO has_shared FROM palisade_seats AS s LEFT JOIN palisade_marks AS m USING (cluster, lock_name, slot)
            WHERE cluster = of_cluster AND lock_name = of_lock AND slot = slot_number AND seat = @palisade_seat
                AND s.writer = @palisade_writer AND s.token >= coalesce(m.mark, 0);
        IF has_shared IS NOT NULL THEN
            SELECT m.mark = s.token AND (s.is_shared OR m.writer = @palisade_writer) INTO is_current
                FROM palisade_marks AS m JOIN palisade_seats AS s USING (cluster, lock_name, slot)
                WHERE cluster = of_cluster AND lock_name = of_lock AND slot = slot_number AND seat = @palisade_seat
                LOCK IN SHARE MODE;
        END IF;
    ELSEIF @palisade_writer IS NOT NULL THEN
        -- The connection was admitted before an upgrade, or on a server without seats. With FOR UPDATE anywhere in this procedure,
        -- MariaDB would make its shared locks exclusive too.
        SELECT min(slot) INTO slot_number FROM palisade_marks
            WHERE cluster = of_cluster AND lock_name = of_lock AND writer = @palisade_writer;
        SELECT writer = @palisade_writer INTO is_current FROM palisade_marks
            WHERE cluster = of_cluster AND lock_name = of_lock AND slot = slot_number LOCK IN SHARE MODE;
    END IF;
    -- A table takes test data if a private cluster of `palisade dev -- COMMAND` has protected it, in a database for tests.
    IF is_current IS NOT TRUE
        AND (of_cluster LIKE '7e577e577e577e57%' AND lower(database()) REGEXP '(^|[^a-z])test(s|ing|db)?([^a-z]|$)') IS NOT TRUE THEN
        SIGNAL SQLSTATE 'PF428' SET MYSQL_ERRNO = 30428,
            MESSAGE_TEXT = 'palisade: this connection has no current token; start the transaction with palisade_share or palisade_admit';
    END IF;
    -- The check found no trigger, but one is running. Either it is new, or its table could not be checked.
    IF has_shared AND @palisade_protected = 0 THEN
        -- With palisade_check_tables here, each write would also open palisade_protected.
        CALL palisade_check_triggers(@palisade_unused);
        IF @palisade_protected = 0 THEN
            SIGNAL SQLSTATE 'PF500' SET MYSQL_ERRNO = 30500, MESSAGE_TEXT =
                'palisade: could not read the triggers; keep the table in the database of the marks, and grant their creator TRIGGER';
        END IF;
    END IF;
END//

/*!80000 DROP PROCEDURE IF EXISTS palisade_raise */ //

-- palisade_claim and palisade_admit call this, so an upgrade doesn't have to drop them. That would revoke the rights on them.
CREATE /*M! OR REPLACE */ PROCEDURE palisade_raise(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    presented longtext CHARACTER SET utf8mb4, is_write boolean
)
CALL palisade_check(of_cluster, of_lock, of_slot, presented, IF(is_write, 'admit', 'claim'))//

-- Raises the high-water mark before a new holder reads. A claim doesn't allow writes to tables with the triggers. If no transaction
-- is open yet, it ends the sessions of earlier holders that block it for 1 s, or for 30 s if @palisade_after_release is the token.
CREATE PROCEDURE IF NOT EXISTS palisade_claim(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    token longtext CHARACTER SET utf8mb4
)
CALL palisade_raise(of_cluster, of_lock, of_slot, token, FALSE)//

-- Accepts or rejects the token of a transaction that writes. The holder must have claimed. The lock on the mark is shared, so it
-- delays the next claim, but not the other transactions of this holder. In a read-only transaction, it does nothing.
CREATE PROCEDURE IF NOT EXISTS palisade_share(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    token longtext CHARACTER SET utf8mb4
)
CALL palisade_check_again(of_cluster, of_lock, of_slot, token)//

-- Like palisade_share, but it needs no claim, and the transactions that call it for one mark run one after the other.
CREATE PROCEDURE IF NOT EXISTS palisade_admit(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    token longtext CHARACTER SET utf8mb4
)
CALL palisade_raise(of_cluster, of_lock, of_slot, token, TRUE)//

DELIMITER ;
