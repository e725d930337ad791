-- Fencing for PostgreSQL 13 or newer, from any programming language.
--
-- Check the token at the start of each transaction that writes:
--
--     BEGIN;
--     SELECT palisade_admit('<cluster ID>', 'orders/shard-7', 0, <token>);
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the function fails with SQLSTATE PF412, and DETAIL contains both tokens as JSON. Then roll back, stop
-- working and acquire the lock again.
--
-- A new holder claims before it reads. To claim, run SELECT palisade_claim(...) in a separate transaction, and commit it.
--
-- The row of the high-water mark stays locked until the commit, so another holder waits for you. With REPEATABLE READ and
-- SERIALIZABLE, the waiting transaction then fails with SQLSTATE 40001. Repeat it: if its token is stale now, it gets PF412.
--
-- Run this file once, when you start to fence a database. If the table disappears later, the high-water marks are lost. Before you
-- create it again, stop all writers. Then set the marks to the tokens of the current holders.

CREATE TABLE palisade_marks (
    cluster text COLLATE "C" NOT NULL,
    lock text COLLATE "C" NOT NULL,
    slot bigint NOT NULL CHECK (slot >= 0),
    mark bigint NOT NULL CHECK (mark BETWEEN 1 AND 9007199254740991),
    -- The last transaction that called palisade_admit. The triggers below compare it with the current one.
    admitted xid8,
    PRIMARY KEY (cluster, lock, slot)
);

-- Raises the high-water mark, or fails if the token is below the mark or the floor. Use the two functions below instead.
CREATE FUNCTION palisade_raise(
    of_cluster text, of_lock text, of_slot bigint, token bigint, floor bigint, writes boolean
) RETURNS bigint LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    known bigint;
BEGIN
    IF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        RAISE EXCEPTION 'palisade: % is not a token', token USING ERRCODE = 'PF400';
    END IF;
    IF current_setting('synchronous_commit') = 'off' THEN
        RAISE EXCEPTION 'palisade: synchronous_commit is off, so a crash could lose the high-water mark'
            USING ERRCODE = 'PF500';
    END IF;
    IF floor IS NULL OR token >= floor THEN
        INSERT INTO palisade_marks AS m (cluster, lock, slot, mark, admitted)
            VALUES (of_cluster, of_lock, of_slot, token, CASE WHEN writes THEN pg_current_xact_id() END)
            ON CONFLICT (cluster, lock, slot) DO UPDATE
                SET mark = excluded.mark, admitted = coalesce(excluded.admitted, m.admitted)
                WHERE m.mark <= excluded.mark
            RETURNING m.mark INTO known;
        IF FOUND THEN
            RETURN known;
        END IF;
    END IF;
    SELECT m.mark INTO known FROM palisade_marks AS m
        WHERE m.cluster = of_cluster AND m.lock = of_lock AND m.slot = of_slot;
    known := greatest(known, floor);
    RAISE EXCEPTION 'palisade: stale token % of % (slot %), the lowest accepted is %; stop working, then acquire the lock again',
        token, of_lock, of_slot, known
        USING ERRCODE = 'PF412', DETAIL = json_build_object('presented', token, 'mark', known)::text;
END
$$;

-- Accepts or rejects the token of a transaction that writes. Returns the new high-water mark.
CREATE FUNCTION palisade_admit(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql SET search_path FROM CURRENT AS
$$ SELECT palisade_raise(cluster, lock, slot, token, floor, true) $$;

-- Raises the high-water mark before a new holder reads. The transaction can't write to tables with the triggers below.
CREATE FUNCTION palisade_claim(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql SET search_path FROM CURRENT AS
$$ SELECT palisade_raise(cluster, lock, slot, token, floor, false) $$;

-- A trigger function that rejects writes to a table, unless the transaction has called palisade_admit before. So no program can
-- forget the check. If you list several locks, one of them is enough.
--
--     CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON orders
--         FOR EACH STATEMENT EXECUTE FUNCTION palisade_require('<cluster ID>', 'orders/shard-7');
CREATE FUNCTION palisade_require() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM FROM palisade_marks
        WHERE cluster = TG_ARGV[0] AND lock = ANY (TG_ARGV[1:]) AND admitted = pg_current_xact_id_if_assigned();
    IF NOT FOUND THEN
        RAISE EXCEPTION 'palisade: writing to % requires the lock %',
            TG_TABLE_NAME, array_to_string(TG_ARGV[1:], ' or ') USING ERRCODE = 'PF428', HINT = 'Call palisade_admit at the start of the transaction.';
    END IF;
    RETURN NULL;
END
$$;

-- Like palisade_require, but it also stores the token in each row that is written, in the column fencing_token (bigint). It rejects
-- a token that is lower than that of the row. So even if the high-water marks are lost, existing rows are protected.
--
--     CREATE TRIGGER stamped BEFORE INSERT OR UPDATE OR DELETE ON orders
--         FOR EACH ROW EXECUTE FUNCTION palisade_stamp('<cluster ID>', 'orders/shard-7');
CREATE FUNCTION palisade_stamp() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    known bigint;
BEGIN
    SELECT max(mark) INTO known FROM palisade_marks
        WHERE cluster = TG_ARGV[0] AND lock = ANY (TG_ARGV[1:]) AND admitted = pg_current_xact_id_if_assigned();
    IF known IS NULL THEN
        RAISE EXCEPTION 'palisade: writing to % requires the lock %',
            TG_TABLE_NAME, array_to_string(TG_ARGV[1:], ' or ') USING ERRCODE = 'PF428', HINT = 'Call palisade_admit at the start of the transaction.';
    END IF;
    IF TG_OP <> 'INSERT' AND OLD.fencing_token > known THEN
        RAISE EXCEPTION 'palisade: stale token %, the row has %; stop working, then acquire the lock again',
            known, OLD.fencing_token
            USING ERRCODE = 'PF412',
                DETAIL = json_build_object('presented', known, 'mark', OLD.fencing_token)::text;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN OLD;
    END IF;
    NEW.fencing_token := known;
    RETURN NEW;
END
$$;
