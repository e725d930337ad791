-- ## Lets an application's tests use protected tables

-- The private clusters of `palisade dev -- COMMAND` have such IDs.
CREATE OR REPLACE FUNCTION @home@.palisade_is_private(cluster text) RETURNS boolean LANGUAGE sql IMMUTABLE AS
$$ SELECT cluster LIKE '7e577e577e577e57%' $$;

-- Returns whether a table that a private cluster has protected takes a write with these holds, which have been checked. Each run has
-- a new cluster. Test data has no token, and the name of the database keeps a mistaken migration from allowing that in production.
CREATE OR REPLACE FUNCTION @home@.palisade_is_test_write(locks text[], holds text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT bool_and(@home@.palisade_is_private(cluster)) IS NOT FALSE AND (
            bool_or(@home@.palisade_covers(to_jsonb(locks), lock)) OR current_database() ~* '(^|[^a-z])test(s|ing|db)?([^a-z]|$)')
        FROM @home@.palisade_holds(holds)
$$;
