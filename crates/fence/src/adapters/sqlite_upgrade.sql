-- Replaces the trigger that sqlite.sql of an earlier release has created. It keeps the high-water marks, and writers can continue.
SAVEPOINT palisade;
DROP TRIGGER palisade_admission;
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
RELEASE palisade;
