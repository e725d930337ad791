-- Lets one connection check its token again at each write to the tables that you name. Add
-- the locks of a table to palisade_protected, and create three triggers for it, for INSERT, UPDATE and DELETE:
--
--     CREATE TEMP TRIGGER orders_insert BEFORE INSERT ON orders BEGIN
--         SELECT RAISE(ABORT, 'palisade: this connection has no current token')
--             WHERE NOT EXISTS (SELECT 1 FROM palisade_writable WHERE name = 'orders');
--     END;
--
-- All of this is temporary, because a trigger that is stored in the database can't tell connections apart. Run it outside a
-- transaction, or a rollback removes it.

-- For each lock, the last token that was accepted from this connection.
CREATE TEMP TABLE IF NOT EXISTS palisade_admitted (cluster TEXT, lock TEXT, slot INTEGER, mark INTEGER);

CREATE TEMP VIEW IF NOT EXISTS palisade_current AS SELECT cluster, lock FROM palisade_admitted NATURAL JOIN palisade_marks;

CREATE TEMP TABLE IF NOT EXISTS palisade_protected (name TEXT COLLATE NOCASE, cluster TEXT, lock TEXT, UNIQUE (name, cluster, lock));

-- If a table has several locks, the last accepted token decides. Otherwise a current token of one lock would hide a stale one.
CREATE TEMP VIEW IF NOT EXISTS palisade_writable AS
    SELECT name FROM palisade_marks NATURAL JOIN (
        SELECT name, cluster, lock, slot, mark, max(palisade_admitted.rowid)
        FROM palisade_protected NATURAL JOIN palisade_admitted GROUP BY name
    );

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
