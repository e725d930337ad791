-- Fencing for PostgreSQL 13 or newer, from any programming language. This file is made from those in crates/fence/postgres,
-- which also explain each function.
--
-- A new holder claims before it reads, in a transaction of its own. Then it checks its token in each transaction that writes:
--
--     SELECT palisade_claim('<cluster ID>', 'orders/shard-7', 0, <token>);
--
--     BEGIN;
--     SELECT palisade_share('<cluster ID>', 'orders/shard-7', 0, <token>);
--     ... your own statements ...
--     COMMIT;
--
-- If the token is stale, the functions fail with SQLSTATE PF412, and DETAIL contains both tokens as JSON. Then roll back, stop
-- working and acquire the lock again.
--
-- palisade_fence makes a table refuse writes without a token. Its triggers also check the token that `palisade lock --fence postgres`
-- gives to each connection of a program, so that the program needs no call. palisade_report_tables is a first step, which only counts
-- writes without a token.
--
-- The high-water mark stays locked until the commit, so the next holder waits for you. It ends your session after 1 s, or
-- after 30 s if its transaction has set palisade.after_release to its token, because you have released the lock.
-- With REPEATABLE READ and SERIALIZABLE, a transaction can fail with SQLSTATE 40001. Repeat it: if its token is stale now, it gets
-- PF412.
--
-- Run this file when you start to fence a database. Run it again after an upgrade of Palisade: it then replaces the functions, and
-- keeps the marks. The file is one statement, so writers see either all old functions or all new ones.
DO $install$
DECLARE
    version CONSTANT int := 6;
    callers_path text := current_setting('search_path');
    callers_body_check text := current_setting('check_function_bodies');
    callers_schema regnamespace := quote_ident(current_schema());
    visible name[] := current_schemas(false);
    -- The libraries set this in `create`, which must fail if there are marks already.
    must_be_new boolean := coalesce(current_setting('palisade.must_be_new', true) = 'on', false);
    -- The schema of the tables and functions, which is usually `palisade`. Its name replaces each @home@ below.
    home regnamespace;
    -- These characters in its name would have a meaning in the text of the functions.
    unfit CONSTANT text := E'[$''%*\\\\]';
    -- The schema in which programs find the functions by their plain names, which is usually `public`.
    front regnamespace;
    -- An installation of the versions 1 to 3 is outside the search path.
    is_elsewhere boolean := false;
    -- What is there already: its version and its owner.
    installed int;
    owner regrole;
    label text;
    free text;
    source text;
    -- The names of all functions, which replace @functions@.
    names text[];
BEGIN
PERFORM set_config('search_path', 'pg_catalog, pg_temp', true), set_config('check_function_bodies', 'off', true),
    set_config('palisade.protecting', 'on', true);
-- Two workers may run this file at the same time. The second one waits here.
PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));

-- include place.sql
IF installed > version THEN
    RAISE NOTICE 'palisade: the functions of the database have version %, which is newer than this file; they stay', installed;
ELSIF installed >= 4 AND NOT pg_has_role(owner, 'USAGE') THEN
    IF installed < version THEN
        RAISE WARNING 'palisade: the functions stay at version %, because only the role % can upgrade them', installed, owner;
    END IF;
    EXECUTE format('SELECT %s.palisade_add_aliases($1)', home) USING front;
ELSE
source := $functions$

-- Returns the version of these functions. The versions 1 and 2 don't have this function. Installers read its text, without a call.
CREATE OR REPLACE FUNCTION @home@.palisade_version() RETURNS int LANGUAGE sql AS $$ SELECT 6 /* in @home@ */ $$;

-- include tables.sql
-- include rights.sql
-- include sessions.sql
-- include snapshots.sql
-- include claim.sql
-- include check.sql
-- include guards.sql
-- include rejections.sql
-- include counting.sql
-- include testing.sql
-- include rules.sql
-- include triggers.sql
-- include waiting.sql
-- include protect.sql
-- include ddl.sql
-- include catalog.sql
-- include events.sql
-- include aliases.sql
-- include released.sql
-- include setup.sql
$functions$;
names := ARRAY(SELECT name[1] FROM regexp_matches(source, 'REPLACE FUNCTION @home@.([a-z_]+)', 'g') AS name);
-- To keep this file small, @_ stands for the start of our qualified names.
source := replace(source, '@_', '@home@.palisade_');
EXECUTE replace(replace(source, '@functions@', names::text), '@home@', home::text);
EXECUTE format('SELECT %s.palisade_set_up($1, $2)', home) USING front, owner;
EXECUTE format('SELECT %s.palisade_add_aliases($1)', home) USING CASE WHEN is_elsewhere THEN callers_schema END;
END IF;

PERFORM set_config('search_path', callers_path, true), set_config('check_function_bodies', callers_body_check, true),
    set_config('palisade.protecting', '', true), set_config('palisade.must_be_new', '', true);
END
$install$;
