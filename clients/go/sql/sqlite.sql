-- Fencing for SQLite 3.37 or newer, from any programming language.
--
-- Give each connection its token, outside a transaction. Create the three triggers for each table that the lock protects. They
-- check the token at each write, also after a commit or a rollback that you didn't intend.
--
--     PRAGMA synchronous = EXTRA;
--     CREATE TEMP TABLE palisade_hold AS SELECT ? AS cluster, ? AS lock, 0 AS slot, ? AS token;
--     CREATE TEMP TRIGGER orders_insert BEFORE INSERT ON orders BEGIN INSERT INTO palisade_admit SELECT * FROM palisade_hold; END;
--     CREATE TEMP TRIGGER orders_update BEFORE UPDATE ON orders BEGIN INSERT INTO palisade_admit SELECT * FROM palisade_hold; END;
--     CREATE TEMP TRIGGER orders_delete BEFORE DELETE ON orders BEGIN INSERT INTO palisade_admit SELECT * FROM palisade_hold; END;
--
-- Then check the token at the start of each transaction that writes:
--
--     BEGIN IMMEDIATE;
--     INSERT INTO palisade_admit SELECT * FROM palisade_hold;
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the INSERT fails with 'palisade: stale token'. Then roll back, stop working and acquire the lock again.
--
-- A new holder claims before it reads. To claim, run the same INSERT in a separate transaction, and commit it.
--
-- Run this file once, when you start to fence a database. If the tables disappear later, the high-water marks are lost. Before you
-- create the tables again, stop all writers. Then set the marks to the tokens of the current holders.

CREATE TABLE palisade_marks (
    cluster TEXT NOT NULL,
    lock TEXT NOT NULL,
    slot INTEGER NOT NULL CHECK (slot >= 0),
    mark INTEGER NOT NULL CHECK (mark BETWEEN 1 AND 9007199254740991),
    PRIMARY KEY (cluster, lock, slot)
) STRICT, WITHOUT ROWID;

CREATE VIEW palisade_admit AS SELECT cluster, lock, slot, mark AS token FROM palisade_marks;

CREATE TRIGGER palisade_admission INSTEAD OF INSERT ON palisade_admit
BEGIN
    -- The constraints of the table aren't enough: INSERT OR IGNORE turns them off, and SQLite converts text such as '1.8E+15'.
    SELECT RAISE(ABORT, 'palisade: the token must be a whole number from 1 to 9007199254740991') WHERE NOT coalesce(
        CAST(NEW.token AS INTEGER) BETWEEN 1 AND 9007199254740991 AND CASE typeof(NEW.token)
            WHEN 'text' THEN NEW.token NOT GLOB '*[^0-9]*'
            WHEN 'blob' THEN FALSE
            ELSE NEW.token = CAST(NEW.token AS INTEGER)
        END, FALSE);
    SELECT RAISE(ABORT, 'palisade: cluster, lock and slot are required')
        WHERE NEW.cluster IS NULL OR NEW.lock IS NULL OR coalesce(CAST(NEW.slot AS INTEGER), -1) < 0;
    SELECT RAISE(ABORT, 'palisade: stale token') FROM palisade_marks
        WHERE cluster = NEW.cluster AND lock = NEW.lock AND slot = NEW.slot AND mark > NEW.token;
    INSERT INTO palisade_marks (cluster, lock, slot, mark) VALUES (NEW.cluster, NEW.lock, NEW.slot, NEW.token)
        ON CONFLICT (cluster, lock, slot) DO UPDATE SET mark = excluded.mark;
END;
