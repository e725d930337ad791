-- Lets one connection check its token again at each write, so that a write outside the checked transaction is fenced as well.
--
-- Run this file on each connection. Then create three triggers for each table, for INSERT, UPDATE and DELETE:
--
--     CREATE TEMP TRIGGER orders_insert BEFORE INSERT ON orders BEGIN
--         SELECT RAISE(ABORT, 'palisade: this connection has no current token')
--             WHERE NOT EXISTS (SELECT 1 FROM palisade_current WHERE cluster = '<cluster ID>' AND lock = 'orders/shard-7');
--     END;
--
-- All of this is temporary, because a trigger that is stored in the database can't tell connections apart.

-- For each lock, the last token that was accepted from this connection.
CREATE TEMP TABLE IF NOT EXISTS palisade_admitted (cluster TEXT, lock TEXT, slot INTEGER, mark INTEGER);

CREATE TEMP VIEW IF NOT EXISTS palisade_current AS SELECT cluster, lock FROM palisade_admitted NATURAL JOIN palisade_marks;

CREATE TEMP TRIGGER IF NOT EXISTS palisade_first_token AFTER INSERT ON palisade_marks
BEGIN
    DELETE FROM palisade_admitted WHERE cluster = NEW.cluster AND lock = NEW.lock;
    INSERT INTO palisade_admitted VALUES (NEW.cluster, NEW.lock, NEW.slot, NEW.mark);
END;

CREATE TEMP TRIGGER IF NOT EXISTS palisade_next_token AFTER UPDATE ON palisade_marks
BEGIN
    DELETE FROM palisade_admitted WHERE cluster = NEW.cluster AND lock = NEW.lock;
    INSERT INTO palisade_admitted VALUES (NEW.cluster, NEW.lock, NEW.slot, NEW.mark);
END;
