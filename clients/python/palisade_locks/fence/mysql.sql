-- Fencing for MySQL 8.0.29 and MariaDB 10.11 or newer, from any programming language.
--
-- Check the token at the start of each transaction that writes:
--
--     START TRANSACTION;
--     CALL palisade_admit('<cluster ID>', 'orders/shard-7', 0, <token>);
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the procedure rolls back and fails with SQLSTATE PF412. Then stop working and acquire the lock again.
--
-- A new holder claims before it reads. To claim, run CALL palisade_claim(...) in a separate transaction, and commit it.
--
-- Run this file once, when you start to fence a database. If the table disappears later, the high-water marks are lost. Before you
-- create it again, stop all writers. Then set the marks to the tokens of the current holders.
DELIMITER //

-- Fails if a crash could undo a commit. The engine is slow to look up, so only a holder's first call checks it.
CREATE PROCEDURE IF NOT EXISTS palisade_check_settings(is_first_call boolean)
BEGIN
    DECLARE unsafe varchar(128);
    IF @@global.innodb_flush_log_at_trx_commit NOT IN (1, 3) THEN
        SET unsafe = 'innodb_flush_log_at_trx_commit is not 1';
    ELSEIF @@global.log_bin AND @@global.sync_binlog <> 1 THEN
        -- After a crash, the server rolls back the transactions that are missing from the binary log.
        SET unsafe = 'sync_binlog is not 1';
    ELSEIF is_first_call THEN
        SET unsafe = (SELECT 'the ENGINE of palisade_marks is not InnoDB' FROM information_schema.tables
            WHERE table_schema = database() AND table_name = 'palisade_marks' AND engine <> 'InnoDB');
    END IF;
    IF unsafe IS NOT NULL THEN
        SET unsafe = concat('palisade: ', unsafe, ', so a crash could lose the high-water mark');
        SIGNAL SQLSTATE 'PF500' SET MYSQL_ERRNO = 30500, MESSAGE_TEXT = unsafe;
    END IF;
END//

-- Raises the high-water mark, or fails if the token is below it. Use the two procedures below instead.
--
-- All parameters are long texts. Otherwise a server without strict mode would cut a name, or turn '12abc' into 12. The character
-- set gives a name the same bytes, whichever character set the client uses.
CREATE PROCEDURE IF NOT EXISTS palisade_raise(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    presented longtext CHARACTER SET utf8mb4, is_write boolean
)
BEGIN
    DECLARE cluster_bytes varbinary(64);
    DECLARE lock_bytes varbinary(512);
    DECLARE slot_number int unsigned;
    DECLARE token, known bigint;
    DECLARE message varchar(128);
    -- An error alone would leave the transaction open, and the triggers would still accept the previous token of this connection.
    DECLARE EXIT HANDLER FOR SQLEXCEPTION
    BEGIN
        SET @palisade_writer = NULL;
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
    SET cluster_bytes = of_cluster, lock_bytes = of_lock, slot_number = of_slot;
    IF is_write THEN
        -- Without a transaction, the row lock would end before the caller writes. A savepoint survives only inside a transaction.
        BEGIN
            DECLARE EXIT HANDLER FOR 1305 SIGNAL SQLSTATE 'PF425' SET MYSQL_ERRNO = 30425,
                MESSAGE_TEXT = 'palisade: palisade_admit ran outside a transaction; start one first';
            SAVEPOINT palisade_admit;
            RELEASE SAVEPOINT palisade_admit;
        END;
    END IF;
    CALL palisade_check_settings(NOT token <=> @palisade_checked);
    -- A holder that freezes in its transaction blocks the next one. Only MariaDB has a timeout for exactly this.
    SET @palisade_checked = token, @palisade_writer = coalesce(@palisade_writer, uuid())
        /*M! , SESSION idle_write_transaction_timeout = CAST(IF(@@idle_write_transaction_timeout + @@idle_transaction_timeout = 0,
            30, @@idle_write_transaction_timeout) AS UNSIGNED) */;
    -- The row changes each time. Galera and Group Replication notice a conflict between two servers only in changed rows.
    INSERT INTO palisade_marks (cluster, lock_name, slot, mark, writer, calls)
        VALUES (cluster_bytes, lock_bytes, slot_number, token, IF(is_write, @palisade_writer, NULL), 1)
        ON DUPLICATE KEY UPDATE writer = IF(mark > token, writer, IF(is_write, @palisade_writer, IF(mark = token, writer, NULL))),
            mark = greatest(mark, token), calls = calls + 1;
    -- A plain SELECT could read an old snapshot under REPEATABLE READ.
    SELECT mark INTO known FROM palisade_marks
        WHERE cluster = cluster_bytes AND lock_name = lock_bytes AND slot = slot_number FOR UPDATE;
    IF known > token THEN
        SET message = concat('palisade: stale token ', token, ', the lowest accepted is ', known, '; acquire the lock again');
        SIGNAL SQLSTATE 'PF412' SET MYSQL_ERRNO = 30412, MESSAGE_TEXT = message;
    END IF;
END//

-- Accepts or rejects the token of a transaction that writes.
CREATE PROCEDURE IF NOT EXISTS palisade_admit(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    token longtext CHARACTER SET utf8mb4
)
CALL palisade_raise(of_cluster, of_lock, of_slot, token, TRUE)//

-- Raises the high-water mark before a new holder reads. A claim doesn't allow writes to tables with the triggers below.
CREATE PROCEDURE IF NOT EXISTS palisade_claim(
    of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4, of_slot longtext CHARACTER SET utf8mb4,
    token longtext CHARACTER SET utf8mb4
)
CALL palisade_raise(of_cluster, of_lock, of_slot, token, FALSE)//

-- Fails unless the last accepted palisade_admit for this lock came from this connection, and no newer holder has claimed since. So it
-- also fences the writes after an ignored error, or after a statement that commits implicitly. A table needs three triggers, for
-- INSERT, UPDATE and DELETE:
--
--     CREATE TRIGGER orders_insert BEFORE INSERT ON orders FOR EACH ROW CALL palisade_require('<cluster ID>', 'orders/shard-7');
CREATE PROCEDURE IF NOT EXISTS palisade_require(of_cluster longtext CHARACTER SET utf8mb4, of_lock longtext CHARACTER SET utf8mb4)
BEGIN
    DECLARE cluster_bytes varbinary(64) DEFAULT of_cluster;
    DECLARE lock_bytes varbinary(512) DEFAULT of_lock;
    DECLARE own varbinary(36) DEFAULT @palisade_writer;
    DECLARE slot_number int unsigned;
    DECLARE latest varbinary(36);
    DECLARE CONTINUE HANDLER FOR NOT FOUND SET latest = NULL;
    -- Look for the slot first, so that the rows of other slots stay unlocked.
    SELECT min(slot) INTO slot_number FROM palisade_marks WHERE cluster = cluster_bytes AND lock_name = lock_bytes AND writer = own;
    SELECT writer INTO latest FROM palisade_marks
        WHERE cluster = cluster_bytes AND lock_name = lock_bytes AND slot = slot_number FOR UPDATE;
    IF NOT coalesce(latest = own, FALSE) THEN
        SIGNAL SQLSTATE 'PF428' SET MYSQL_ERRNO = 30428,
            MESSAGE_TEXT = 'palisade: this connection has no current token; call palisade_admit at the start of the transaction';
    END IF;
END//

-- The table comes last. So if two workers run this file at the same time, the one that fails here can use everything at once.
CREATE TABLE palisade_marks (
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

DELIMITER ;
