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

-- ## Finds an earlier installation, or chooses the schemas for a new one

SELECT n.oid INTO front FROM pg_namespace AS n
	WHERE nspname = ANY (visible) AND n.oid <> pg_my_temp_schema()
		AND (to_regclass(format('%I.palisade_marks', nspname)) IS NOT NULL
			OR n.oid IN (SELECT pronamespace FROM pg_proc WHERE proname = 'palisade_raise'))
		AND (n.oid = callers_schema OR NOT must_be_new)
	ORDER BY array_position(visible, nspname) LIMIT 1;
IF must_be_new AND to_regclass(front || '.palisade_marks') IS NOT NULL THEN
	RAISE duplicate_table USING MESSAGE = 'relation "palisade_marks" already exists';
END IF;

IF front IS NULL THEN
	SELECT CASE WHEN is_home THEN entry.pronamespace END, CASE WHEN NOT is_home THEN entry.pronamespace END,
			substring(own.prosrc, '[0-9]+')::int INTO home, front, installed
		FROM pg_proc AS entry LEFT JOIN pg_proc AS own ON own.proname = 'palisade_version' AND own.pronamespace = entry.pronamespace
			LEFT JOIN pg_class AS marks ON relnamespace = entry.pronamespace AND relname = 'palisade_marks',
			coalesce(strpos(own.prosrc, format('/* in %s */', entry.pronamespace::regnamespace)) > 0, false) AS is_home
		WHERE entry.proname = 'palisade_raise' AND (is_home OR (relkind = 'r' AND NOT must_be_new))
			AND NOT pg_is_other_temp_schema(entry.pronamespace) AND has_schema_privilege(entry.pronamespace, 'USAGE')
			AND (pg_has_role(entry.proowner, 'USAGE') OR has_table_privilege(marks.oid, 'UPDATE'))
		ORDER BY is_home DESC, entry.pronamespace LIMIT 1;
	is_elsewhere := front IS NOT NULL;
END IF;

IF front IS NOT NULL THEN
	SELECT prosrc INTO label FROM pg_proc WHERE proname = 'palisade_version' AND pronamespace = front;
	installed := coalesce(substring(label, '[0-9]+')::int, 1);
	home := coalesce(
		CASE WHEN to_regclass(front || '.palisade_late_token_1') IS NOT NULL THEN front END,
		to_regnamespace(substring(label, '/[*] in (.*) [*]/')),
		(SELECT min(relnamespace)::regnamespace FROM pg_rewrite AS r JOIN pg_depend ON objid = r.oid JOIN pg_class AS c ON c.oid = refobjid
			WHERE ev_class = to_regclass(front || '.palisade_marks') AND relname = 'palisade_marks' AND relkind = 'r'));
ELSE
	front := callers_schema;
	IF must_be_new AND home IS NOT NULL AND NOT EXISTS (
		SELECT FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid WHERE tgname ^@ 'palisade_' AND relnamespace = front
	) THEN
		installed := NULL;
		home := (SELECT oid FROM pg_namespace WHERE oid = front AND pg_get_userbyid(nspowner) = current_user
			AND nspacl IS NULL AND nspname !~ unfit);
	END IF;
END IF;

SELECT proowner INTO owner FROM pg_proc WHERE proname = 'palisade_raise' AND pronamespace = coalesce(home, front);
IF owner IS NOT NULL AND to_regclass(coalesce(home, front) || '.palisade_marks') IS NULL THEN
	RAISE EXCEPTION 'palisade: the table palisade_marks was lost; stop all writers, run DROP FUNCTION %.palisade_raise, %',
		coalesce(home, front), 'create the marks again, and set them to the tokens of the current holders' USING ERRCODE = 'PF410';
END IF;
owner := coalesce(owner,
	(SELECT relowner::regrole FROM pg_class WHERE oid = to_regclass(coalesce(home, front) || '.palisade_marks')),
	(SELECT nspowner::regrole FROM pg_namespace WHERE oid = home AND home <> front),
	quote_ident(current_user)::regrole);
IF installed < 4 AND NOT pg_has_role(owner, 'USAGE') THEN
	RAISE insufficient_privilege USING MESSAGE = format('palisade: only the role %s can upgrade the functions', owner);
END IF;

IF home IS NULL AND coalesce(installed, 0) <= version THEN
	SELECT name INTO free FROM generate_series(1, 10000) AS number, concat('palisade', '_' || nullif(number, 1)) AS name
		WHERE to_regrole(name) IS NULL AND NOT EXISTS (
			SELECT FROM pg_namespace AS n WHERE nspname = name AND (nspowner <> owner OR EXISTS (
				SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = n.oid)))
		LIMIT 1;
	IF to_regnamespace(free) IS NULL AND has_database_privilege(current_database(), 'CREATE') THEN
		EXECUTE format('CREATE SCHEMA %I AUTHORIZATION %s', free, owner);
	END IF;
	home := coalesce(to_regnamespace(free), front);
END IF;
IF (home IS NULL AND coalesce(installed, 0) <= version) OR home::text ~ unfit THEN
	RAISE insufficient_privilege USING MESSAGE = 'palisade: this role needs the right CREATE on the database';
END IF;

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

-- ## The tables of the marks and of the rules

DO $$
BEGIN
	IF to_regclass('@_rules') IS NULL THEN
		CREATE TABLE @_rules (
			schema_name name NOT NULL,
			table_name name NOT NULL,
			cluster text NOT NULL,
			locks text[] NOT NULL,
			roles text[] NOT NULL,
			is_ddl_fenced boolean NOT NULL,
			allows_fsync_off boolean NOT NULL,
			PRIMARY KEY (schema_name, table_name)
		);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_create_marks() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	CREATE TABLE @_marks (
		cluster text COLLATE "C" NOT NULL,
		lock text COLLATE "C" NOT NULL,
		slot bigint NOT NULL CHECK (slot >= 0),
		mark bigint NOT NULL CHECK (mark BETWEEN 1 AND 9007199254740991),
		admitted xid8,
		PRIMARY KEY (cluster, lock, slot)
	);
	PERFORM @_revoke_defaults('@_marks'::regclass);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_replicated(target regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT EXISTS (SELECT FROM pg_publication_tables WHERE format('%I.%I', schemaname, tablename) = target::text)
		OR EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = target OR srrelid IN (
			SELECT tgrelid FROM pg_trigger WHERE tgname ^@ 'palisade_'))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_move_marks(marks regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	place text := marks;
	given record;
BEGIN
	IF @_is_replicated(marks) THEN
		EXECUTE format('CREATE VIEW @_marks AS TABLE %s', marks);
		PERFORM @_revoke_all('@_marks'::regclass);
		RETURN;
	END IF;
	EXECUTE format('ALTER TABLE %s SET SCHEMA @home@', marks);
	EXECUTE format('CREATE VIEW %s AS TABLE @_marks', place);
	PERFORM @_revoke_all(place::regclass);
	FOR given IN
		SELECT acl.*, columns FROM (
			SELECT coalesce(relacl, acldefault('r', relowner)), '' FROM pg_class WHERE oid = marks
			UNION ALL SELECT attacl, format('(%I)', attname) FROM pg_attribute WHERE attrelid = marks
		) AS lists(list, columns), aclexplode(list) AS acl
	LOOP
		EXECUTE format('GRANT %s %s ON %s TO %s %s', given.privilege_type, given.columns, place,
			@_grantee(given.grantee), CASE WHEN given.is_grantable THEN 'WITH GRANT OPTION' END);
	END LOOP;
	PERFORM @_revoke_all(marks);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_merge_copy() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF coalesce(current_query(), '') !~ 'COPY [^ ]*palisade_[^;]* FROM stdin' THEN
		RETURN NEW;
	ELSIF TG_TABLE_NAME = 'palisade_rules' THEN
		PERFORM FROM @_rules WHERE schema_name = NEW.schema_name AND table_name = NEW.table_name;
	ELSE
		UPDATE @_marks SET mark = greatest(mark, NEW.mark) WHERE cluster = NEW.cluster AND lock = NEW.lock AND slot = NEW.slot;
	END IF;
	RETURN CASE WHEN NOT FOUND THEN NEW END;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_guard_tables() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	marks regclass := (SELECT oid FROM @_relations() WHERE relname = 'palisade_marks' AND relkind = 'r');
	needed record;
BEGIN
	IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = marks AND tgname = 'palisade_durable' AND tgqual IS NULL) THEN
		PERFORM @_lock_tables(ARRAY[marks], 'ACCESS EXCLUSIVE');
		EXECUTE format('DROP TRIGGER palisade_durable ON %s', marks);
	END IF;
	FOR needed IN
		SELECT relation, name, definition, tgenabled FROM (VALUES
			(marks, 'palisade_changes', 'TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE ON %s
				FOR EACH ROW EXECUTE FUNCTION @_lock_change()'),
			(marks, 'palisade_durable', 'CONSTRAINT TRIGGER %I AFTER INSERT OR UPDATE ON %s DEFERRABLE INITIALLY DEFERRED
				FOR EACH ROW WHEN (current_query() IS NOT NULL) EXECUTE FUNCTION @_commit_durably()')
			UNION ALL SELECT * FROM unnest(ARRAY[marks, '@_rules']), (VALUES
				('palisade_rights', 'TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
					EXECUTE FUNCTION @_check_writer()'),
				('palisade_copies', 'TRIGGER %I BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION @_merge_copy()')
			) AS for_both
		) AS wanted(relation, name, definition) LEFT JOIN pg_trigger ON tgrelid = relation AND tgname = name
		WHERE tgenabled IS DISTINCT FROM 'A'
	LOOP
		PERFORM @_lock_tables(ARRAY[needed.relation], 'SHARE ROW EXCLUSIVE');
		IF needed.tgenabled IS NULL THEN
			EXECUTE 'CREATE ' || format(needed.definition, needed.name, needed.relation);
		END IF;
		EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', needed.relation, needed.name);
	END LOOP;
END
$$;

-- ## Who may claim

CREATE OR REPLACE FUNCTION @home@.palisade_caller() RETURNS name LANGUAGE sql STABLE AS
$$ SELECT coalesce(nullif(current_setting('role'), 'none')::name, session_user) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_superuser(who name) RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT pg_has_role(who, 0::oid, 'USAGE') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_member(who name, role oid) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT pg_get_userbyid(role) = who OR (pg_has_role(who, role, 'USAGE') AND NOT @_is_superuser(who))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_marks_of(who name) RETURNS regclass
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	marks regclass := '@_marks';
BEGIN
	IF who = session_user AND has_table_privilege(who, marks, 'UPDATE') THEN
		RETURN marks;
	END IF;
	RETURN (SELECT c.oid FROM pg_class AS c, pg_roles AS r
		WHERE relname = 'palisade_marks' AND relnamespace = ANY (@_schemas()) AND rolname = who
			AND has_any_column_privilege(who, c.oid, 'UPDATE') AND has_table_privilege(relowner, marks, 'UPDATE')
			AND (rolcanlogin OR NOT has_table_privilege(who, c.oid, 'TRIGGER') OR pg_has_role(who, relowner, 'USAGE')
				OR @_is_member(session_user, r.oid) OR who <> @_caller())
		ORDER BY c.oid <> marks LIMIT 1);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_require_claimer(who name) RETURNS regclass
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	marks regclass := @_marks_of(who);
BEGIN
	IF marks IS NULL THEN
		RAISE insufficient_privilege USING MESSAGE = format('palisade: permission denied, because the role %I may not claim; '
			'an admin must run: GRANT SELECT, INSERT, UPDATE ON @_marks TO %1$I', who);
	END IF;
	RETURN marks;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_writer() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF TG_TABLE_NAME = 'palisade_rules' THEN
		PERFORM @_check_owner(TG_RELID::regclass);
	ELSIF current_user <> session_user THEN
		PERFORM @_require_claimer(current_user);
	END IF;
	RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_grant_claims(target regclass, roles text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	who name;
	marks regclass;
BEGIN
	FOR who IN
		SELECT rolname FROM pg_roles
			WHERE rolname = ANY (roles) OR oid IN (SELECT relowner FROM pg_class WHERE oid IN (SELECT @_family(target)))
	LOOP
		IF NOT has_schema_privilege(who, '@home@'::regnamespace, 'USAGE') THEN
			EXECUTE format('GRANT USAGE ON SCHEMA @home@ TO %I', who);
		END IF;
		FOR marks IN
			SELECT oid FROM @_relations()
				WHERE relname = 'palisade_marks' AND pg_has_role(relowner, 'USAGE') AND NOT has_table_privilege(who, oid, 'UPDATE')
		LOOP
			EXECUTE format('GRANT SELECT, INSERT, UPDATE ON %s TO %I', marks, who);
		END LOOP;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_grantee(role oid) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT coalesce(nullif(role, 0)::regrole::text, 'PUBLIC') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_revoke_all(target regclass, kept oid[] DEFAULT '{}') RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	role oid;
BEGIN
	FOR role IN SELECT DISTINCT grantee FROM pg_class, aclexplode(relacl) WHERE oid = target AND grantee <> ALL (kept || relowner) LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', target, @_grantee(role));
	END LOOP;
	EXECUTE format('GRANT SELECT ON %s TO PUBLIC', target);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_revoke_defaults(marks regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT @_revoke_all(marks, ARRAY(
		SELECT grantee FROM pg_class AS c, aclexplode(relacl), pg_roles AS login
			WHERE c.oid = marks AND current_setting('palisade.default_privileges', true) IS DISTINCT FROM 'off'
				AND rolcanlogin AND login.oid <> relowner AND (grantee = 0 OR @_is_member(rolname, grantee))))
$$;

-- ## How the next holder gets past a frozen one

CREATE OR REPLACE FUNCTION @home@.palisade_key(cluster text, lock text, slot bigint) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
DECLARE
	hash bigint := hashtextextended(concat_ws('/', cluster, slot, lock), 0);
BEGIN
	RETURN (((hash >> 32) & 2147483647) << 31) + (hash & 2147483647);
END
$$;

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

CREATE OR REPLACE FUNCTION @home@.palisade_may_end_session(who name) RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT @_is_superuser(who) OR (NOT @_is_superuser(session_user)
		AND (pg_has_role(who, session_user, 'USAGE') OR pg_has_role(who, 'pg_signal_backend', 'USAGE')))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_limit_idle_time(lock text, is_shown boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	question text := concat('@home@/', session_user, '/', lock, '/');
	answer text := coalesce(current_setting('palisade.has_rivals', true), '');
BEGIN
	IF current_setting('idle_in_transaction_session_timeout') <> '0'
		OR (is_shown AND @_may_end_session(current_user)) THEN
		RETURN;
	END IF;
	IF is_shown AND left(answer, -1) <> question THEN
		answer := set_config('palisade.has_rivals', concat(question, @_has_rivals(lock)), false);
	END IF;
	IF NOT is_shown OR right(answer, 1) = 't' THEN
		PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_rivals(lock text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	named oid[] := ARRAY(SELECT r.oid FROM @_rules JOIN pg_roles AS r ON rolname = ANY (roles)
		WHERE @_covers(to_jsonb(locks), lock));
BEGIN
	RETURN EXISTS (SELECT FROM pg_roles WHERE rolcanlogin AND NOT @_may_end_session(rolname) AND CASE
		WHEN named = '{}' THEN rolname <> current_user AND @_marks_of(rolname) IS NOT NULL
		ELSE EXISTS (SELECT FROM unnest(named) AS role WHERE pg_has_role(rolname, role, 'USAGE')) END);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_longest_wait() RETURNS interval LANGUAGE sql AS $$
	SELECT (least(timeout, nullif(greatest(statement_timestamp() + timeout - clock_timestamp(), '0'), '0')) - '50 ms') / 2
		FROM nullif(current_setting('statement_timeout')::interval, '0') AS timeout
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_idle_peer(key bigint) RETURNS boolean LANGUAGE sql AS $$
	SELECT pg_stat_clear_snapshot();
	SELECT EXISTS (SELECT FROM pg_stat_activity AS peer
		WHERE usename = session_user AND datname = current_database() AND state = 'idle in transaction'
			AND state_change < statement_timestamp()
			AND NOT EXISTS (SELECT FROM pg_locks WHERE pid = peer.pid AND objsubid = 2 AND classid = (key >> 31)::oid))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_begin_grace(token bigint) RETURNS void LANGUAGE sql AS $$
	SELECT set_config('palisade.grace_end', CASE WHEN current_setting('palisade.after_release', true) = token::text
		THEN extract(epoch FROM clock_timestamp() + least('30 s', nullif(current_setting('lock_timeout')::interval, '0') * 2 / 3,
			@_longest_wait()))::text ELSE '' END, true)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_grace_left() RETURNS interval LANGUAGE sql AS $$
	SELECT nullif(greatest(to_timestamp(nullif(current_setting('palisade.grace_end', true), '')::float8) - clock_timestamp(), '0'), '0')
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_spares(session int, tag bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	second bigint := extract(epoch FROM clock_timestamp());
	notes pg_catalog.regclass := to_regclass('@_marks_wait');
	noted bigint := pg_sequence_last_value(notes);
	waited bigint := second - (noted & 4294967295);
BEGIN
	IF @_grace_left() IS NULL
		OR EXISTS (SELECT FROM pg_stat_get_activity(session) WHERE application_name ~ '^palisade:[0-9a-f]+:[0-9]+$') THEN
		RETURN false;
	END IF;
	IF noted >> 32 = tag THEN
		RETURN waited < 30;
	END IF;
	PERFORM setval(notes, (tag << 32) + second) WHERE (waited BETWEEN 0 AND 60) IS NOT TRUE;
	RETURN true;
END
$$;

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
			HAVING bool_or(relation IN (SELECT oid FROM @_relations() WHERE relname = 'palisade_marks'))
	LOOP
		CONTINUE WHEN (shown < token) IS NOT TRUE;
		CONTINUE WHEN @_spares(stale, @_tag(low_key::bigint, shown));
		BEGIN
			PERFORM @_require_claimer(@_caller());
			PERFORM pg_terminate_backend(stale);
			RETURN NEXT NULL;
		EXCEPTION WHEN insufficient_privilege THEN
			RETURN NEXT stale;
		END;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_insist(cluster text, lock text, slot bigint, token bigint, writes_mark boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	key bigint := @_key(cluster, lock, slot);
	callers_timeout text := current_setting('lock_timeout');
	patience interval := nullif(callers_timeout::interval, '0');
	began timestamptz := clock_timestamp();
	idle_timeout interval := nullif(current_setting('idle_in_transaction_session_timeout')::interval, '0');
	idle_end timestamptz := began + greatest(idle_timeout / 2, idle_timeout - '1 s');
	wait interval := least('1 s', CASE WHEN writes_mark THEN patience * 2 / 3 ELSE patience END, idle_end - began);
	rounds int := 0;
	extra interval := '0';
	waited interval;
	stale int;
BEGIN
	LOOP
		EXIT WHEN writes_mark AND @_mark(cluster, lock, slot) >= token;
		BEGIN
			wait := least(wait, @_longest_wait());
			PERFORM set_config('lock_timeout', greatest(1, extract(epoch FROM wait) * 1000)::int::text, true);
			IF writes_mark THEN
				PERFORM @_write_mark(cluster, lock, slot, token, false);
			ELSE
				PERFORM pg_advisory_xact_lock(key);
			END IF;
			PERFORM set_config('lock_timeout', callers_timeout, true);
			RETURN;
		EXCEPTION WHEN lock_not_available THEN
			waited := clock_timestamp() - began;
			IF began + waited >= idle_end THEN
				PERFORM set_config('palisade.grace_end', '', true) WHERE @_has_idle_peer(key);
				idle_end := NULL;
			END IF;
			FOR stale IN SELECT @_end_stale(NULL::regclass, (key >> 31)::int, (key & 2147483647)::int, token) LOOP
				BEGIN
					PERFORM pg_terminate_backend(stale);
					extra := '1 s';
				EXCEPTION WHEN insufficient_privilege THEN
					RAISE WARNING 'palisade: waiting for process %, which has a stale token; this role may not end it', stale;
				END;
			END LOOP;
			IF waited >= least(patience + extra, nullif(current_setting('statement_timeout')::interval, '0')) THEN
				RAISE;
			END IF;
		END;
		rounds := rounds + 1;
		wait := CASE WHEN rounds <= 3 THEN '200 ms' ELSE current_setting('deadlock_timeout')::interval + '1 s' END;
		wait := least(wait, least(began + patience + extra, idle_end) - clock_timestamp(), @_grace_left());
	END LOOP;
END
$$;

-- ## Notices a snapshot that lacks the last write of an earlier holder

DO $$
DECLARE
	name text;
	version int := current_setting('server_version_num');
BEGIN
	FOR name IN SELECT '@_marks_' || unnest('{pace, wait}'::text[])
		UNION ALL SELECT format('@_marks_%s_%s', kind, place)
		FROM unnest('{by_id, by_token, closed}'::text[]) AS kind, generate_series(0, 15) AS place
	LOOP
		IF to_regclass(name) IS NULL THEN
			EXECUTE format('CREATE %s SEQUENCE %s MINVALUE -9223372036854775807',
				CASE WHEN version >= 150007 AND version NOT BETWEEN 160000 AND 160002 THEN 'UNLOGGED' END, name);
		END IF;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_sequences(kind text) RETURNS regclass[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT ('[0:15]=' || array_agg(format('@_marks_%s_%s', kind, place))::text)::regclass[] FROM generate_series(0, 15) AS place
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_sharers(kind text, key bigint) RETURNS regclass LANGUAGE sql IMMUTABLE AS
$$ SELECT (@_sequences(kind))[key OPERATOR(pg_catalog.&) 15] $$;

CREATE OR REPLACE FUNCTION @home@.palisade_tag(key bigint, token bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT (key # (token << 4)) & 2147483647 $$;

CREATE OR REPLACE FUNCTION @home@.palisade_closed() RETURNS TABLE (place regclass, tag bigint, closer bigint, age bigint) LANGUAGE sql AS $$
	SELECT place, closed >> 32, now - age, age
		FROM unnest(@_sequences('closed')) AS place, nullif(pg_sequence_last_value(place), 0) AS closed,
			txid_snapshot_xmax(txid_current_snapshot()) AS now, int8shr((now - closed) << 32, 32) AS age
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_closed(key bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF pg_sequence_last_value(@_sharers('by_token', key)) < 0 THEN
		RETURN EXISTS (SELECT FROM @_closed() WHERE tag = @_tag(key, token));
	END IF;
	RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_next_bound() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	second bigint := extract(epoch FROM clock_timestamp());
	pace bigint := pg_sequence_last_value('@_marks_pace');
	moves bigint := CASE WHEN second - (pace >> 8) <= 1 THEN least((pace & 255) + 1, 64) ELSE 0 END;
BEGIN
	PERFORM setval('@_marks_pace', (second << 8) + moves);
	RETURN txid_current() + CASE WHEN moves = 64 THEN 256 ELSE 0 END;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_note_sharer(kind text, key bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	sharers regclass := @_sharers(kind, key);
	bound bigint;
	has_closed boolean;
BEGIN
	PERFORM pg_advisory_xact_lock(hashtextextended('palisade_sharers', 0));
	bound := pg_sequence_last_value(sharers);
	IF bound < 0 THEN
		PERFORM setval(place, 0) FROM @_closed() WHERE abs(age) > 1000000;
		has_closed := EXISTS (SELECT FROM @_closed() WHERE tag & 15 = key & 15);
	END IF;
	bound := greatest(abs(bound), CASE kind WHEN 'by_id' THEN @_next_bound() ELSE token END);
	PERFORM setval(sharers, CASE WHEN has_closed THEN -bound ELSE bound END);
	RAISE SQLSTATE 'PF200';
EXCEPTION WHEN SQLSTATE 'PF200' THEN
	RETURN NOT @_is_closed(key, token);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_close(key bigint, token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF @_marks_of(@_caller()) IS NOT NULL THEN
		PERFORM pg_advisory_xact_lock(hashtextextended('palisade_sharers', 0));
		IF NOT @_is_closed(key, token) THEN
			PERFORM setval(sharers, -greatest(abs(pg_sequence_last_value(sharers)), 1))
				FROM unnest('{by_id, by_token}'::text[]) AS kind, @_sharers(kind, key) AS sharers;
			PERFORM setval(place, (@_tag(key, token) << 32) + (txid_current() & 4294967295))
				FROM (SELECT place FROM @_closed() ORDER BY closer NULLS FIRST LIMIT 1) AS oldest;
		END IF;
	END IF;
	RAISE SQLSTATE 'PF200';
EXCEPTION WHEN SQLSTATE 'PF200' THEN
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_reopen(key bigint, token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF @_is_closed(key, token) THEN
		PERFORM setval(place, 0) FROM @_closed() WHERE tag = @_tag(key, token);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_may_miss_writes(key bigint, earlier bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seen txid_snapshot := txid_current_snapshot();
	bound bigint := CASE WHEN abs(pg_sequence_last_value(@_sharers('by_token', key))) >= earlier THEN 1::bigint << 62
		ELSE abs(pg_sequence_last_value(@_sharers('by_id', key))) END;
BEGIN
	IF EXISTS (SELECT FROM @_closed()
		WHERE tag = @_tag(key, earlier) AND closer <> txid_current() AND txid_visible_in_snapshot(closer, seen)) THEN
		RETURN false;
	END IF;
	RETURN EXISTS (
		SELECT FROM (SELECT txid_snapshot_xip(seen) UNION ALL SELECT generate_series(txid_snapshot_xmax(seen), bound)) AS hidden(id)
			WHERE id <= bound AND txid_status(id) = 'committed');
EXCEPTION WHEN invalid_parameter_value THEN
	RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_count_scans() RETURNS bigint LANGUAGE sql AS $$
	SELECT coalesce(sum(pg_stat_get_xact_numscans(oid)), 0) FROM pg_class WHERE oid >= 16384 AND NOT relname ^@ 'palisade_'
		HAVING current_setting('track_counts') = 'on'
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_snapshot() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	behind bigint[] := nullif(current_setting('palisade.behind', true), '');
BEGIN
	IF behind IS NOT NULL THEN
		PERFORM @_close(behind[1], behind[2]);
		RAISE serialization_failure
			USING MESSAGE = 'palisade: the snapshot of this transaction may lack the last write of an earlier holder; repeat the transaction',
			HINT = 'To avoid this, call palisade_claim in a transaction of its own first.';
	END IF;
END
$$;

-- ## Raises a mark

CREATE OR REPLACE FUNCTION @home@.palisade_claim(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql AS $$ SELECT @_raise(cluster, lock, slot, token, floor, false) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_admit(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE sql AS $$ SELECT @_raise(cluster, lock, slot, token, floor, true) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_raise(
	of_cluster text, of_lock text, of_slot bigint, token bigint, floor bigint, writes boolean
) RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known bigint := @_mark(of_cluster, of_lock, of_slot);
	key bigint := @_key(of_cluster, of_lock, of_slot);
BEGIN
	PERFORM @_check_tokens(token, floor);
	PERFORM @_check_settings() WHERE @_is_private(of_cluster) IS NOT TRUE;
	IF known = token AND @_is_closed(key, token) THEN
		known := token + 1;
	ELSIF token >= greatest(known, floor, 1) THEN
		PERFORM @_limit_idle_time(of_lock, @_show_token(key, token));
		IF known IS DISTINCT FROM token THEN
			PERFORM @_begin_grace(token);
			PERFORM @_insist(of_cluster, of_lock, of_slot, token, true);
		END IF;
		IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
			IF known < token AND (current_setting('palisade.behind', true) <> '') IS NOT TRUE
				AND @_may_miss_writes(key, known) THEN
				PERFORM set_config('palisade.behind', ARRAY[key, known, @_count_scans()]::text, true);
			END IF;
			PERFORM @_check_snapshot() WHERE writes OR current_setting('palisade.is_immediate', true) = 'on';
		END IF;
		IF NOT writes AND @_has_claimed(of_cluster, of_lock, of_slot, token) THEN
			RETURN token;
		ELSIF @_write_mark(of_cluster, of_lock, of_slot, token, writes) THEN
			PERFORM @_remember(of_cluster, of_lock, of_slot, token) WHERE writes;
			RETURN token;
		END IF;
		known := @_mark(of_cluster, of_lock, of_slot);
	END IF;
	PERFORM @_reject(of_lock, of_slot, token, greatest(known, floor));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_mark(of_cluster text, of_lock text, of_slot bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT mark FROM @_marks WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_write_mark(cluster text, lock text, slot bigint, token bigint, admits boolean)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	written bigint;
BEGIN
	EXECUTE format('INSERT INTO %s AS m (cluster, lock, slot, mark, admitted) VALUES ($1, $2, $3, $4, $5)
			ON CONFLICT (cluster, lock, slot) DO UPDATE SET mark = $4, admitted = coalesce($5, m.admitted)
			WHERE m.mark < $4 OR (m.mark = $4 AND $5 IS NOT NULL) RETURNING mark', @_require_claimer(current_user))
		INTO written USING cluster, lock, slot, token, CASE WHEN admits THEN pg_current_xact_id() END;
	RETURN written IS NOT NULL;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_claimed(of_cluster text, of_lock text, of_slot bigint, token bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known bigint;
BEGIN
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		PERFORM set_config('synchronous_commit', 'on', true);
	END IF;
	BEGIN
		SELECT mark INTO known FROM @_marks WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot FOR SHARE;
		RAISE SQLSTATE 'PF200';
	EXCEPTION WHEN SQLSTATE 'PF200' THEN
		RETURN known IS NOT DISTINCT FROM token;
	END;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_lock_change() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	target record := coalesce(OLD, NEW);
	locked int := coalesce(nullif(current_setting('palisade.locked', true), ''), '0');
	is_change boolean := CASE TG_OP
		WHEN 'INSERT' THEN NEW.mark > @_mark(NEW.cluster, NEW.lock, NEW.slot)
		ELSE (OLD.cluster, OLD.lock, OLD.slot, OLD.mark) IS DISTINCT FROM (NEW.cluster, NEW.lock, NEW.slot, NEW.mark) END;
BEGIN
	IF is_change AND locked <= 1000 THEN
		IF locked = 1000 THEN
			EXECUTE format('LOCK TABLE %s', @_require_claimer(current_user));
		ELSIF NOT pg_try_advisory_xact_lock(@_key(target.cluster, target.lock, target.slot)) THEN
			PERFORM @_insist(target.cluster, target.lock, target.slot, NEW.mark, false);
		END IF;
		PERFORM set_config('palisade.locked', (locked + 1)::text, true) WHERE TG_OP <> 'INSERT';
		IF TG_OP = 'DELETE' THEN
			PERFORM @_reopen(@_key(OLD.cluster, OLD.lock, OLD.slot), OLD.mark);
		END IF;
	END IF;
	RETURN coalesce(NEW, OLD);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_commit_durably() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		PERFORM set_config('synchronous_commit', 'on', true);
	END IF;
	IF current_setting('palisade.behind', true) <> '' THEN
		PERFORM @_check_snapshot() WHERE current_query() ~* 'SET[[:space:]]+CONSTRAINTS'
			OR (@_count_scans() = (current_setting('palisade.behind')::bigint[])[3]) IS NOT TRUE;
	END IF;
	IF NEW.mark <> OLD.mark THEN
		PERFORM @_reopen(@_key(OLD.cluster, OLD.lock, OLD.slot), OLD.mark),
			set_config('palisade.is_immediate', 'on', true);
	END IF;
	RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_allows_fsync_off() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT current_setting('palisade.allow_fsync_off', true) IS NOT DISTINCT FROM 'on'
		OR EXISTS (SELECT FROM @_rules WHERE allows_fsync_off)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_settings() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	persistence "char" := (
		SELECT relpersistence FROM pg_class AS c JOIN pg_trigger ON tgrelid = c.oid
			WHERE relname = 'palisade_marks' AND tgfoid = '@_lock_change()'::regprocedure
				AND (tgenabled = 'A' OR (tgenabled = 'O' AND current_setting('session_replication_role') <> 'replica'))
			ORDER BY c.oid LIMIT 1);
	unsafe text := CASE
		WHEN current_setting('synchronous_commit') = 'off' THEN 'synchronous_commit is off'
		WHEN current_setting('fsync') = 'off' AND NOT @_allows_fsync_off() THEN 'fsync is off'
		WHEN persistence <> 'p' THEN 'the table palisade_marks is UNLOGGED'
	END;
BEGIN
	IF unsafe IS NOT NULL THEN
		RAISE EXCEPTION 'palisade: %, so a crash could lose the high-water mark', unsafe USING ERRCODE = 'PF500';
	ELSIF persistence IS NULL THEN
		RAISE EXCEPTION 'palisade: the triggers of palisade_marks are missing or disabled; run `palisade fence protect`'
			USING ERRCODE = 'PF500';
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_tokens(token bigint, floor bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
		RAISE EXCEPTION 'palisade: % is not a token', token USING ERRCODE = 'PF400';
	END IF;
	IF floor NOT BETWEEN 0 AND 9007199254740991 THEN
		RAISE EXCEPTION 'palisade: the floor % is not a token', floor USING ERRCODE = 'PF400';
	END IF;
END
$$;

-- ## Checks the tokens of a transaction

CREATE OR REPLACE FUNCTION @home@.palisade_hold_mark(of_cluster text, of_lock text, of_slot bigint, token bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
	key bigint := @_key(of_cluster, of_lock, of_slot);
	is_locked boolean := @_show_token(key, token) AND pg_advisory_xact_lock_shared(key) IS NOT NULL;
	known bigint;
	trace pg_catalog.text;
BEGIN
	SELECT mark INTO known FROM @_marks WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot;
	IF NOT (is_locked AND @_is_superuser(current_user)) THEN
		PERFORM @_limit_idle_time(of_lock, is_locked) WHERE known = token;
	END IF;
	IF is_locked AND current_setting('transaction_isolation') = 'read committed' THEN
		IF pg_sequence_last_value(@_sharers('by_token', key)) >= token THEN
			RETURN known;
		END IF;
		trace := 'by_token';
	ELSE
		IF known = token THEN
			SELECT mark INTO known FROM @_marks
				WHERE cluster = of_cluster AND lock = of_lock AND slot = of_slot FOR SHARE;
		END IF;
		IF current_setting('palisade.behind', true) <> '' THEN
			PERFORM @_check_snapshot();
		ELSIF pg_sequence_last_value(@_sharers('by_id', key)) >= txid_current_if_assigned() THEN
			RETURN known;
		END IF;
		trace := 'by_id';
	END IF;
	IF known = token AND current_setting('transaction_read_only') = 'off' THEN
		RETURN CASE WHEN @_note_sharer(trace, key, token) THEN known ELSE token + 1 END;
	END IF;
	RETURN known;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_share(cluster text, lock text, slot bigint, token bigint, floor bigint DEFAULT NULL)
RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known bigint := CASE WHEN token BETWEEN 1 AND 9007199254740991 THEN @_hold_mark(cluster, lock, slot, token) END;
BEGIN
	IF token = known AND (floor IS NULL OR floor BETWEEN 0 AND token) THEN
		RETURN @_remember(cluster, lock, slot, token);
	END IF;
	PERFORM @_check_tokens(token, floor);
	IF token < greatest(known, floor) THEN
		PERFORM @_reject(lock, slot, token, greatest(known, floor));
	END IF;
	RAISE EXCEPTION 'palisade: the token % of % (slot %) has not claimed in this database; call palisade_claim and commit first',
		token, lock, slot USING ERRCODE = 'PF428', HINT = 'With `palisade lock`, name each further database with --fence-also.';
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_remember(cluster text, lock text, slot bigint, token bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
	hold pg_catalog.text := concat_ws(':', cluster, slot, token, encode(convert_to(lock, 'UTF8'), 'hex'), '@home@');
	shared pg_catalog.text := nullif(current_setting('palisade.shared', true), '');
BEGIN
	IF (strpos(shared, hold) > 0) IS NOT TRUE THEN
		shared := set_config('palisade.shared', concat_ws(',', shared, hold), true);
	END IF;
	RETURN token;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_holds(holds text) RETURNS TABLE (cluster text, lock text, slot bigint, token bigint)
LANGUAGE sql STABLE AS $$
	SELECT split_part(hold, ':', 1), convert_from(decode(split_part(hold, ':', 4), 'hex'), 'UTF8'),
			split_part(hold, ':', 2)::bigint, split_part(hold, ':', 3)::bigint
		FROM unnest(string_to_array(holds, ',')) AS hold
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_covers(locks jsonb, lock text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
	prefix pg_catalog.text := '';
	part pg_catalog.text;
BEGIN
	FOREACH part IN ARRAY string_to_array(lock, '/') LOOP
		IF jsonb_exists(locks, prefix || '*') THEN
			RETURN true;
		END IF;
		prefix := prefix || part || '/';
	END LOOP;
	RETURN jsonb_exists(locks, lock);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_token_for(rule jsonb) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	hold text;
	parts text[];
	lock text;
	token bigint;
	known bigint;
	accepted bigint;
BEGIN
	FOREACH hold IN ARRAY string_to_array(set_config('palisade.hold', NULL, true), ',') LOOP
		parts := string_to_array(hold, ':');
		lock := convert_from(decode(parts[4], 'hex'), 'UTF8');
		token := parts[3];
		known := @_hold_mark(parts[1], lock, parts[2]::bigint, token);
		IF token < known THEN
			PERFORM @_reject_connection(parts[1], lock, parts[2]::bigint, token, known);
		ELSIF parts[1] = rule->>'cluster' AND (jsonb_exists(rule->'locks', lock) OR @_covers(rule->'locks', lock)) THEN
			IF token IS DISTINCT FROM known THEN
				PERFORM @_share(parts[1], lock, parts[2]::bigint, token, NULL::bigint);
			END IF;
			accepted := greatest(accepted, token);
		END IF;
	END LOOP;
	RETURN coalesce(accepted, @_own_token(rule));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_own_token(rule jsonb) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	hold pg_catalog.text;
	parts pg_catalog.text[];
	name pg_catalog.text;
	accepted bigint;
BEGIN
	FOREACH hold IN ARRAY string_to_array(coalesce(current_setting('palisade.shared', true), ''), ',') LOOP
		parts := string_to_array(hold, ':');
		name := convert_from(decode(parts[4], 'hex'), 'UTF8');
		IF parts[1] = rule->>'cluster' AND (jsonb_exists(rule->'locks', name) OR @_covers(rule->'locks', name)) THEN
			IF parts[5] IS DISTINCT FROM '@home@' THEN
				PERFORM @_share(parts[1], name, parts[2]::bigint, parts[3]::bigint, NULL::bigint);
			END IF;
			accepted := greatest(accepted, parts[3]::bigint);
		END IF;
	END LOOP;
	IF accepted IS NULL AND pg_current_xact_id_if_assigned() IS NOT NULL THEN
		SELECT max(mark) INTO accepted FROM @_marks
			WHERE cluster = rule->>'cluster' AND lock = ANY (@_texts(rule->'locks'))
				AND admitted = pg_current_xact_id_if_assigned();
	END IF;
	RETURN accepted;
END
$$;

-- ## The trigger functions of protected tables

CREATE OR REPLACE FUNCTION @home@.palisade_guard() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
	key pg_catalog.text := pg_catalog.concat('/@home@', TG_ARGV[1], pg_catalog.current_setting('role'), '/');
	passed pg_catalog.text := coalesce(pg_catalog.current_setting('palisade.passed', true), '');
	numbers bigint[];
	known bigint;
	job pg_catalog.text;
	counter pg_catalog.regclass;
BEGIN
	IF pg_catalog.strpos(passed, key)::boolean THEN
		RETURN NEW;
	END IF;
	<<shortcut>>
	BEGIN
		IF pg_catalog.strpos(pg_catalog.current_setting('palisade.short', true), key)::boolean THEN
			numbers := pg_catalog.current_setting('palisade.numbers')::bigint[];
			EXIT shortcut WHEN NOT (pg_catalog.texteq(pg_catalog.current_setting('transaction_isolation'), 'read committed')
				AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[4]::int, numbers[5]::int)
				AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[6]::int, numbers[7]::int)
				AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[3]));
			SELECT mark INTO known FROM @_marks
				WHERE cluster OPERATOR(pg_catalog.=) pg_catalog.current_setting('palisade.cluster')
					AND lock OPERATOR(pg_catalog.=) pg_catalog.current_setting('palisade.lock')
					AND slot OPERATOR(pg_catalog.=) numbers[1];
			EXIT shortcut WHEN (pg_catalog.int8eq(known, numbers[2]) AND pg_catalog.int8ge(
				pg_catalog.pg_sequence_last_value(@_sharers('by_token', numbers[3])), known)) IS NOT TRUE;
		ELSE
			EXIT shortcut WHEN TG_ARGV[2] IS NULL OR pg_catalog.textne(pg_catalog.set_config('palisade.hold', NULL, true), '');
			FOREACH job IN ARRAY TG_ARGV[2:] LOOP
				EXIT shortcut WHEN job OPERATOR(pg_catalog.=) session_user OR pg_catalog.booleq(
					pg_catalog.pg_has_role(session_user, pg_catalog.to_regrole(pg_catalog.quote_ident(job)), 'USAGE'),
					pg_catalog.pg_has_role(session_user, 0, 'USAGE')) IS NOT TRUE;
				CONTINUE WHEN pg_catalog.textlike(key, '%/none/');
				EXIT shortcut WHEN pg_catalog.pg_has_role(pg_catalog.current_setting('role'), job, 'USAGE');
			END LOOP;
		END IF;
		passed := pg_catalog.set_config('palisade.passed', pg_catalog.textcat(passed, key), true);
		RETURN NEW;
	END;
	IF pg_catalog.strpos(pg_catalog.current_setting('palisade.accepted', true),
		pg_catalog.textcat(key, pg_catalog.textcat(pg_catalog.current_setting('palisade.shared', true), ';@home@;')))::boolean THEN
		passed := pg_catalog.set_config('palisade.passed', pg_catalog.textcat(passed, key), true);
		RETURN NEW;
	END IF;
	IF pg_catalog.strpos(pg_catalog.current_setting('palisade.counted', true),
		pg_catalog.concat(key, pg_catalog.current_setting('palisade.shared', true), ';'))::boolean
		AND pg_catalog.int4eq(pg_catalog.pg_trigger_depth(), 1) THEN
		counter := pg_catalog.to_regclass(pg_catalog.current_setting(pg_catalog.concat('palisade.counter_', pg_catalog.btrim(TG_ARGV[1], '/-'))));
		passed := pg_catalog.set_config('palisade.passed', pg_catalog.textcat(passed, key), @_count_one(counter));
		RETURN NEW;
	END IF;
	passed := @_check_write(TG_RELID, TG_TABLE_NAME, TG_LEVEL, TG_OP, TG_ARGV[0]);
	RETURN coalesce(NEW, OLD);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_rule_key(rule text) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT concat('/', hashtextextended(rule, 0), '/') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_write(target oid, name name, level text, operation text, rule text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	key text := '/@home@' || @_rule_key(rule) || current_setting('role') || '/';
	passed text := coalesce(current_setting('palisade.passed', true), '');
BEGIN
	IF strpos(passed, key) > 0 THEN
		RETURN passed;
	ELSIF strpos(rule, '"cluster": "7e577e577e577e57') > 0 AND rule::jsonb->'reports' IS NULL THEN
		RETURN set_config('palisade.passed', passed || @_check_test_write(target, name, level, operation, rule::jsonb), true);
	ELSIF @_token_for(rule::jsonb) IS NULL THEN
		IF level = 'STATEMENT' AND @_may_be_cascade(target, operation) THEN
			RETURN passed;
		END IF;
		PERFORM @_check_rule(name::text, rule::jsonb);
	ELSIF current_setting('palisade.hold') = '' THEN
		PERFORM @_note_accepted(rule::jsonb, key);
	ELSIF (strpos(current_setting('palisade.tried', true), key) > 0) IS NOT TRUE THEN
		PERFORM @_prepare_shortcut(rule::jsonb, key);
	END IF;
	RETURN set_config('palisade.passed', passed || key, true);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_note_accepted(rule jsonb, rule_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('palisade.accepted',
			left(concat(rule_key, shared, ';@home@;', current_setting('palisade.accepted', true)), 2000), false)
		FROM current_setting('palisade.shared', true) AS shared, @_holds(shared)
		WHERE strpos(shared, ',') = 0 AND split_part(shared, ':', 5) = '@home@'
			AND cluster = rule->>'cluster' AND @_covers(rule->'locks', lock);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_prepare_shortcut(rule jsonb, rule_key text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM set_config('palisade.tried', concat(current_setting('palisade.tried', true), rule_key), false);
	PERFORM set_config('palisade.cluster', cluster, false), set_config('palisade.lock', lock, false),
			set_config('palisade.numbers',
				ARRAY[slot, token, key, key >> 31, token >> 31, key & 2147483647, token & 2147483647]::text, false),
			set_config('palisade.short', concat(current_setting('palisade.short', true), rule_key), false)
		FROM set_config('palisade.hold', NULL, true) AS holds, @_holds(holds), @_key(cluster, lock, slot) AS key
		WHERE strpos(holds, ',') = 0 AND cluster = rule->>'cluster' AND @_covers(rule->'locks', lock)
			AND has_table_privilege('public', '@_marks', 'SELECT')
			AND has_sequence_privilege('public', @_sharers('by_token', key), 'SELECT')
			AND (@_may_end_session(current_user) OR NOT @_has_rivals(lock));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_may_be_cascade(target oid, operation text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN operation IN ('UPDATE', 'DELETE') AND pg_trigger_depth() > 1 AND EXISTS (
		SELECT FROM pg_trigger AS for_rows JOIN pg_trigger AS other USING (tgrelid, tgfoid, tgargs)
			JOIN pg_class AS c ON c.oid = tgrelid
			WHERE tgrelid = target AND for_rows.tgtype & 1 = 1 AND for_rows.tgenabled = other.tgenabled
				AND other.tgname ^@ 'palisade_' AND other.tgtype & 1 = 0 AND (relkind = 'p' OR NOT relhassubclass));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_exempt(rule jsonb) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF current_setting('session_replication_role') = 'replica' AND current_query() IS NULL THEN
		RETURN true;
	END IF;
	RETURN rule->'roles' <> '[]' AND NOT EXISTS (
		SELECT FROM jsonb_array_elements_text(rule->'roles') AS named, CAST(to_regrole(quote_ident(named)) AS oid) AS job
			WHERE CASE WHEN job IS NULL THEN NOT @_is_test_database(rule->>'cluster')
				ELSE @_is_member(session_user, job) OR @_is_member(@_caller(), job) END);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_rule(target text, rule jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	lost text;
BEGIN
	IF @_token_for(rule) IS NOT NULL OR @_is_exempt(rule) THEN
		RETURN;
	ELSIF rule->'reports' IS NOT NULL THEN
		PERFORM @_count(target, rule);
		RETURN;
	END IF;
	lost := (SELECT min(named) FROM jsonb_array_elements_text(rule->'roles') AS named WHERE to_regrole(quote_ident(named)) IS NULL);
	IF lost IS NOT NULL AND NOT @_is_private(rule->>'cluster') THEN
		RAISE EXCEPTION 'palisade: writing to % requires the lock % from all roles, because the role % of its rule does not exist; %',
			target, array_to_string(@_texts(rule->'locks'), ' or '), quote_ident(lost),
			'create that role, or run `palisade fence protect` with its new name' USING ERRCODE = 'PF428';
	END IF;
	PERFORM @_refuse(target, rule->>'cluster', @_texts(rule->'locks'));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_require() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	key text := concat('/@home@/', hash_array_extended(TG_ARGV, 0), '/');
	passed text := coalesce(current_setting('palisade.passed', true), '');
BEGIN
	IF strpos(passed, key) = 0 THEN
		IF @_token(TG_ARGV[0], TG_ARGV[1:]) IS NOT NULL THEN
			passed := set_config('palisade.passed', passed || key, true);
		ELSIF TG_LEVEL = 'ROW' OR NOT @_may_be_cascade(TG_RELID, TG_OP) THEN
			PERFORM @_refuse(TG_TABLE_NAME::text, TG_ARGV[0], TG_ARGV[1:]);
		END IF;
	END IF;
	RETURN coalesce(NEW, OLD);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_stamp() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	known bigint := @_token(TG_ARGV[0], TG_ARGV[1:]);
BEGIN
	IF known IS NULL THEN
		PERFORM @_refuse(TG_TABLE_NAME::text, TG_ARGV[0], TG_ARGV[1:]);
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

CREATE OR REPLACE FUNCTION @home@.palisade_token(of_cluster text, locks text[]) RETURNS bigint LANGUAGE sql AS
$$ SELECT @_token_for(pg_catalog.jsonb_build_object('cluster', of_cluster, 'locks', locks)) $$;

-- ## Refuses writes, and counts the late ones

DO $$
DECLARE
	name text;
BEGIN
	FOR name IN SELECT format('@_late_%s_%s', kind, place)
		FROM unnest('{token, count}'::text[]) AS kind, generate_series(1, 8) AS place
	LOOP
		IF to_regclass(name) IS NULL THEN
			EXECUTE format('CREATE SEQUENCE %s MINVALUE 0', name);
		END IF;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_late_holders()
RETURNS TABLE (tokens regclass, counts regclass, token bigint, key_start bigint, count bigint)
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
	SELECT pg_advisory_xact_lock(hashtextextended('palisade_late', 0));
	SELECT tokens, counts, coalesce(pg_sequence_last_value(tokens), 0), packed >> 20, packed & 1048575
		FROM generate_series(1, 8) AS place, to_regclass('@_late_token_' || place) AS tokens,
			to_regclass('@_late_count_' || place) AS counts, coalesce(pg_sequence_last_value(counts), 0) AS packed
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_reject_connection(cluster text, lock text, slot bigint, stale bigint, mark bigint)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	own_start bigint := @_key(cluster, lock, slot) >> 20;
	pair record;
BEGIN
	BEGIN
		SELECT *, token = stale AND key_start = own_start AS is_own INTO pair FROM @_late_holders()
			ORDER BY is_own DESC, token LIMIT 1;
		PERFORM setval(pair.tokens, stale),
			setval(pair.counts, (own_start << 20) + least(pair.count * pair.is_own::int + 1, 1048575));
	EXCEPTION WHEN OTHERS THEN
		RAISE LOG 'palisade: could not count a late write: %', SQLERRM;
	END;
	PERFORM @_reject(lock, slot, stale, mark);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_take_rejections(of_cluster text, locks text[])
RETURNS TABLE (lock text, slot bigint, token bigint, mark bigint, count bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT @_require_claimer(@_caller());
	SELECT lock, slot, token, mark, count FROM (
		SELECT *, setval(tokens, 0) FROM @_late_holders()
			JOIN @_marks ON @_key(cluster, lock, slot) >> 20 = key_start
			WHERE token > 0 AND cluster = of_cluster AND lock = ANY (locks)
	) AS taken
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_reject(lock text, slot bigint, token bigint, lowest bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RAISE EXCEPTION 'palisade: stale token % of % (slot %), the lowest accepted is %; stop working, then acquire the lock again',
		token, lock, slot, lowest
		USING ERRCODE = 'PF412', DETAIL = json_build_object('presented', token, 'mark', lowest)::text;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_refuse(target text, of_cluster text, locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	holds text := concat_ws(',', nullif(set_config('palisade.hold', NULL, true), ''), nullif(current_setting('palisade.shared', true), ''));
	others text;
	is_foreign boolean;
BEGIN
	IF @_is_private(of_cluster)
		AND NOT EXISTS (SELECT FROM @_holds(holds) WHERE NOT @_is_private(cluster)) THEN
		IF @_has_test_token(locks, holds) THEN
			RETURN;
		ELSIF @_is_test_database(of_cluster) THEN
			PERFORM @_tell_test(format(
				'writing to %s was accepted without a token; production requires the lock %s for that', target, locks[1]));
			RETURN;
		END IF;
	END IF;
	SELECT string_agg(DISTINCT lock || CASE WHEN cluster = of_cluster THEN '' ELSE ' of another cluster' END, ', '),
		bool_or(cluster <> of_cluster) INTO others, is_foreign FROM @_holds(holds);
	RAISE EXCEPTION 'palisade: writing to % requires the lock %, but %', target, array_to_string(locks, ' or '),
		coalesce('this connection has the token of ' || others, 'this connection has no token; ' || CASE
			WHEN @_is_private(of_cluster) THEN 'test data needs a database with the word "test" in its name'
			ELSE 'either the write is outside the block of `attach`, or the program runs without '
				'`palisade lock --fence postgres`, or PGOPTIONS is lost in docker run, sudo or a pooler, or the driver ignores it' END)
		USING ERRCODE = 'PF428', HINT = CASE
			WHEN is_foreign THEN 'If this database is a copy, or the cluster is new, run `palisade fence protect` for the table again.'
			WHEN others IS NOT NULL THEN 'Take that lock, or name both locks in `palisade fence protect`.'
			ELSE 'In a program or a migration, take the lock and `attach` it. With `palisade lock`, '
				'use `docker run -e PGOPTIONS`, `sudo --preserve-env=PGOPTIONS`, or --fence-jdbc for Java. Give other drivers '
				'$PGOPTIONS as the parameter "options", or call palisade_share or palisade_admit at the start of the transaction.' END;
END
$$;

-- ## Counts the writes that a rule would refuse, while it only reports

CREATE OR REPLACE FUNCTION @home@.palisade_counters(rule jsonb) RETURNS text[] LANGUAGE sql STABLE AS $$
	SELECT ARRAY(SELECT format('@_count_%s_%s', btrim(@_rule_key(rule::text), '/-'), place)
		FROM generate_series(1, 8) AS place WHERE rule->'reports' IS NOT NULL)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_count_one(counter regclass) RETURNS boolean LANGUAGE sql AS $$
	SELECT pg_catalog.num_nulls(pg_catalog.setval(counter, pg_catalog.int8pl(
		pg_catalog.int8shl(pg_catalog.date_part('epoch', pg_catalog.now())::bigint, 31),
		pg_catalog.int8pl(pg_catalog.int8and(coalesce(pg_catalog.pg_sequence_last_value(counter), 0), 2147483647), 1)))) OPERATOR(pg_catalog.>=) 0
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_count(target text, rule jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	key text := @_rule_key(rule::text);
	setting text := 'palisade.counter_' || btrim(key, '/-');
	counter text := (@_counters(rule))[1 + pg_backend_pid() % 8];
BEGIN
	IF current_setting(setting, true) IS DISTINCT FROM counter THEN
		RAISE LOG 'palisade: would refuse writing to % without the lock %: role %, application %, client %', target,
			array_to_string(@_texts(rule->'locks'), ' or '), quote_ident(@_caller()),
			quote_literal(current_setting('application_name')), coalesce(host(inet_client_addr()), 'local');
		PERFORM set_config(setting, counter, false);
	END IF;
	PERFORM @_count_one(to_regclass(counter));
	IF current_setting('palisade.hold') = '' AND has_schema_privilege('public', '@home@'::regnamespace, 'USAGE')
		AND has_sequence_privilege('public', to_regclass(counter), 'UPDATE') THEN
		PERFORM set_config('palisade.counted',
			left(concat('/@home@', key, current_setting('role'), '/;', current_setting('palisade.counted', true)), 8000), false);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_counted(rule jsonb, OUT count bigint, OUT last_at timestamptz)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT CASE WHEN every(counter IS NOT NULL) THEN coalesce(sum(packed & 2147483647), 0)::bigint END, to_timestamp(max(packed) >> 31)
		FROM unnest(@_counters(rule)) AS name, to_regclass(name) AS counter, pg_sequence_last_value(counter) AS packed
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_counters() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	wanted text[] := ARRAY(SELECT unnest(@_counters(rule)) FROM @_stored_rules(NULL::name[]));
	item text;
BEGIN
	FOR item IN
		SELECT format('CREATE SEQUENCE IF NOT EXISTS %s; GRANT SELECT, UPDATE ON %1$s TO PUBLIC', name) FROM unnest(wanted) AS name
			WHERE has_sequence_privilege('public', to_regclass(name), 'UPDATE') IS NOT TRUE
		UNION ALL SELECT format('DROP SEQUENCE %s', oid::regclass) FROM @_relations()
			WHERE relname ^@ 'palisade_count_' AND '@home@.' || relname <> ALL (wanted)
	LOOP
		EXECUTE item;
	END LOOP;
END
$$;

-- ## Lets an application's tests use protected tables

CREATE OR REPLACE FUNCTION @home@.palisade_is_private(cluster text) RETURNS boolean LANGUAGE sql IMMUTABLE AS
$$ SELECT cluster LIKE '7e577e577e577e57%' $$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_test_database(cluster text) RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT @_is_private(cluster) AND current_database() ~* '(^|[^a-z])test(s|ing|db)?([^a-z]|$)' $$;

CREATE OR REPLACE FUNCTION @home@.palisade_tell_test(note text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF (strpos(current_setting('palisade.told', true), hashtextextended(note, 0)::text) > 0) IS NOT TRUE THEN
		PERFORM set_config('palisade.told', concat(current_setting('palisade.told', true), hashtextextended(note, 0)::text), true);
		RAISE INFO 'palisade: in this test run, %', note;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_test_write(target oid, name name, level text, operation text, rule jsonb) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
	shared pg_catalog.text := nullif(current_setting('palisade.shared', true), '');
	is_released boolean := shared = current_setting('palisade.released', true);
	seen pg_catalog.text := concat('<', hashtextextended(concat(target, rule, current_setting('role'), shared, is_released), 0), '>');
	token bigint;
BEGIN
	IF strpos(current_setting('palisade.passed', true), seen) > 0 THEN
		RETURN '';
	END IF;
	token := @_token_for(rule);
	IF level = 'STATEMENT' AND @_may_be_cascade(target, operation) THEN
		RETURN '';
	ELSIF token IS NULL THEN
		PERFORM @_check_rule(name::text, rule);
	END IF;
	IF is_released AND current_setting('palisade.hold') = '' AND NOT @_is_exempt(rule)
		AND (token IS NOT NULL OR @_has_test_token(@_texts(rule->'locks'), shared)) THEN
		PERFORM @_tell_test(format('writing to %s was accepted after the release of the lock %s; %s', name,
			rule->'locks'->>0, 'production accepts that only in the same transaction as the block'));
	END IF;
	RETURN seen;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_test_token(locks text[], holds text) RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT EXISTS (SELECT FROM @_holds(holds) WHERE @_covers(to_jsonb(locks), lock)) $$;

-- ## Stores the rules

CREATE OR REPLACE FUNCTION @home@.palisade_texts(list jsonb) RETURNS text[] LANGUAGE sql IMMUTABLE AS
$$ SELECT ARRAY(SELECT jsonb_array_elements_text(list)) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_argument(rule @home@.palisade_rules) RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT jsonb_build_object('cluster', rule.cluster, 'locks', rule.locks, 'roles', array_remove(rule.roles, ''))
		|| CASE WHEN '' = ANY (rule.roles) THEN jsonb_build_object('reports', format('%I.%I', rule.schema_name, rule.table_name)) ELSE '{}' END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_stored_rules(names name[] DEFAULT NULL)
RETURNS TABLE (schema_name name, table_name name, relation oid, rule jsonb, is_ddl_fenced boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF to_regclass('@_rules') IS NOT NULL THEN
		RETURN QUERY SELECT r.schema_name, r.table_name,
				(SELECT c.oid FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
					WHERE nspname = r.schema_name AND relname = r.table_name AND relkind IN ('r', 'p')),
				@_argument(r), r.is_ddl_fenced
			FROM @_rules AS r WHERE names IS NULL OR r.table_name IN (SELECT unnest(names));
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_rules_of(tables oid[]) RETURNS TABLE (schema_name name, table_name name, relation oid, rule jsonb)
LANGUAGE sql STABLE AS $$
	SELECT schema_name, table_name, relation, rule
		FROM @_stored_rules(ARRAY(SELECT relname FROM pg_class WHERE oid = ANY (tables))) WHERE relation = ANY (tables)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_store_rule(of_schema name, of_table name, rule jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	is_off_allowed boolean := current_setting('fsync') = 'off' AND @_allows_fsync_off();
BEGIN
	IF NOT pg_has_role((SELECT proowner FROM pg_proc WHERE oid = '@_store_own_rule(name, name, jsonb)'::regprocedure), 'USAGE')
	THEN
		PERFORM @_store_own_rule(of_schema, of_table, rule);
		RETURN;
	END IF;
	PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));
	DELETE FROM @_rules WHERE schema_name = of_schema AND table_name = of_table;
	IF rule IS NOT NULL THEN
		INSERT INTO @_rules VALUES (of_schema, of_table, rule->>'cluster', @_texts(rule->'locks'),
			@_texts(rule->'roles') || ARRAY(SELECT '' WHERE rule->'reports' IS NOT NULL), @_is_ddl_fenced(),
			is_off_allowed);
		PERFORM @_grant_claims(c.oid::regclass, @_texts(rule->'roles'))
			FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
			WHERE nspname = of_schema AND relname = of_table AND rule->'is_adopted' IS NULL;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_store_own_rule(of_schema name, of_table name, rule jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	caller name := @_caller();
	place oid := to_regnamespace(quote_ident(of_schema));
	owner oid := (SELECT relowner FROM pg_class WHERE relnamespace = place AND relname = of_table);
BEGIN
	PERFORM @_require_claimer(caller);
	IF NOT coalesce(pg_has_role(caller, owner, 'USAGE'), rule IS NULL AND has_schema_privilege(caller, place, 'CREATE') IS NOT FALSE) THEN
		RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %I', of_table);
	END IF;
	PERFORM @_store_rule(of_schema, of_table, rule);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_adopt_rules() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	stray record;
BEGIN
	FOR stray IN
		SELECT nspname, relname, arguments FROM @_roots(NULL::oid[])
			JOIN pg_class AS c ON c.oid = root JOIN pg_namespace AS n ON n.oid = relnamespace
			WHERE is_strict AND relpersistence <> 't' AND arguments[1] NOT IN (SELECT rule::text FROM @_stored_rules(NULL::name[]))
				AND @_marks_of(pg_get_userbyid(relowner)) IS NOT NULL
	LOOP
		EXIT WHEN @_is_replicated('@_rules'::regclass);
		BEGIN
			PERFORM @_store_rule(stray.nspname, stray.relname, stray.arguments[1]::jsonb || '{"is_adopted": true}');
			PERFORM @_set_counters();
		EXCEPTION WHEN insufficient_privilege OR data_exception OR not_null_violation THEN
			RAISE NOTICE 'palisade: could not store the rule of %: %', stray.relname, SQLERRM;
		END;
	END LOOP;
END
$$;

-- ## Compares the triggers of tables with their rules

CREATE OR REPLACE FUNCTION @home@.palisade_children(parent oid) RETURNS SETOF oid LANGUAGE sql STABLE AS
$$ SELECT inhrelid FROM pg_inherits WHERE inhparent = parent OFFSET 0 $$;

CREATE OR REPLACE FUNCTION @home@.palisade_parents(child oid) RETURNS SETOF oid LANGUAGE sql STABLE AS
$$ SELECT inhparent FROM pg_inherits WHERE inhrelid = child OFFSET 0 $$;

CREATE OR REPLACE FUNCTION @home@.palisade_family(target regclass) RETURNS SETOF regclass
LANGUAGE plpgsql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN QUERY WITH RECURSIVE family(relation, depth) AS (
		SELECT target::oid, 0 UNION SELECT child, depth + 1 FROM family, @_children(relation) AS child
	)
	SELECT relation::regclass FROM family GROUP BY relation ORDER BY max(depth) DESC;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_split(packed bytea) RETURNS text[] LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
	arguments pg_catalog.text[] := '{}';
	ends int;
BEGIN
	LOOP
		ends := position(decode('00', 'hex') IN packed);
		EXIT WHEN ends = 0;
		arguments := arguments || convert_from(substr(packed, 1, ends - 1), getdatabaseencoding());
		packed := substr(packed, ends + 1);
	END LOOP;
	RETURN arguments;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_own_name(trigger name) RETURNS boolean LANGUAGE sql IMMUTABLE AS
$$ SELECT trigger ~ '^palisade_(guard(_rows|_partitions)?(_[0-9a-f]{12,})?|statements|rows)$' $$;

CREATE OR REPLACE FUNCTION @home@.palisade_ancestors(tables oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN ARRAY(WITH RECURSIVE up(id) AS (
		SELECT unnest(tables) UNION SELECT parent FROM up, @_parents(id) AS parent) TABLE up);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_triggers() RETURNS TABLE (
	relation oid, name name, function oid, arguments text[], is_strict boolean, is_for_rows boolean, is_clone boolean, mode "char"
) LANGUAGE sql STABLE AS $$
	SELECT tgrelid, tgname, tgfoid, (@_split(tgargs))[1 : CASE WHEN is_guard THEN 1 ELSE tgnargs END], is_guard,
			tgtype & 1 = 1, tgparentid <> 0, tgenabled
		FROM (SELECT *, tgfoid = ANY (ARRAY(SELECT oid FROM pg_proc WHERE proname = 'palisade_guard')) AS is_guard FROM pg_trigger) AS t
		WHERE tgname ^@ 'palisade_' AND @_is_own_name(tgname)
			AND tgfoid = ANY (ARRAY(SELECT oid FROM pg_proc
				WHERE proname IN ('palisade_guard', 'palisade_require') AND pronamespace = ANY (@_schemas())))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_roots(tables oid[])
RETURNS TABLE (root regclass, arguments text[], is_strict boolean, is_stored boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
	IF tables IS NULL THEN
		tables := ARRAY(SELECT relation FROM @_triggers()
			UNION SELECT relation FROM @_stored_rules(NULL::name[]));
	END IF;
	tables := @_ancestors(tables);
	RETURN QUERY WITH found AS (
		SELECT relation, ARRAY[rule::text] AS arguments, true AS is_strict, true AS is_stored FROM @_rules_of(tables)
		UNION SELECT relation, arguments, is_strict, false FROM @_triggers() WHERE relation = ANY (tables) AND NOT is_clone
	)
	SELECT DISTINCT ON (relation, is_strict) relation::regclass, arguments, is_strict, is_stored
		FROM found WHERE is_stored OR (SELECT bool_or((parent, arguments, is_strict) IN (SELECT relation, arguments, is_strict FROM found))
			FROM @_parents(relation) AS parent) IS NOT TRUE
		ORDER BY relation, is_strict, is_stored DESC;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_lacking(root regclass, wanted text[], strictly boolean, among oid[])
RETURNS TABLE (member regclass, kind "char", for_rows boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	all_need_rows boolean := NOT strictly OR NOT @_is_ddl_fenced();
	candidates oid[] := coalesce(among, ARRAY(SELECT @_family(root)::oid));
	related oid[] := @_ancestors(candidates);
BEGIN
	RETURN QUERY WITH RECURSIVE existing AS MATERIALIZED (
		SELECT * FROM @_triggers() WHERE relation = ANY (related)
	), stored AS (
		SELECT relation AS oid FROM @_rules_of(related)
	), paths(id, top) AS (
		SELECT id, id FROM unnest(candidates) AS id UNION SELECT id, parent FROM paths, @_parents(top) AS parent
			WHERE top NOT IN (SELECT relation FROM existing WHERE arguments <> wanted AND NOT is_clone AND is_strict >= strictly)
				AND top NOT IN (SELECT oid FROM stored)
	), members AS (
		SELECT id FROM paths WHERE top = root
	)
	SELECT id::regclass, relkind, each_row FROM members JOIN pg_class AS c ON c.oid = id, unnest('{f, t}'::boolean[]) AS each_row
		WHERE (id, each_row) NOT IN (SELECT relation, is_for_rows FROM existing WHERE arguments = wanted) AND CASE
			WHEN NOT each_row THEN relkind <> 'f'
			WHEN relkind = 'p' THEN id = root AND (NOT strictly OR id IN (SELECT oid FROM stored))
			ELSE all_need_rows OR EXISTS (SELECT FROM pg_inherits WHERE inhrelid = id) OR EXISTS (
				SELECT FROM pg_constraint WHERE conrelid = id AND concat(confdeltype, confupdtype) ~ '[cnd]') END;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_creation(
	member regclass, kind "char", for_rows boolean, function regproc, arguments text[], strictly boolean, suffix text
) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	key text := @_rule_key(arguments[1]);
	call text;
BEGIN
	IF strictly THEN
		BEGIN
			arguments := arguments || key || @_texts(arguments[1]::jsonb->'roles');
		EXCEPTION WHEN data_exception THEN
			NULL;
		END;
	END IF;
	call := format('%s(%s)', function, (SELECT string_agg(quote_literal(word), ', ') FROM unnest(arguments) AS word));
	IF NOT for_rows THEN
		RETURN format('CREATE TRIGGER %s BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT EXECUTE FUNCTION %s',
			CASE WHEN strictly THEN 'palisade_guard' || suffix ELSE 'palisade_statements' END, member, call);
	ELSIF NOT strictly THEN
		RETURN format('CREATE TRIGGER palisade_rows BEFORE INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION %s', member, call);
	END IF;
	RETURN format($sql$CREATE TRIGGER %s AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW
			WHEN ((current_setting('palisade.passed', true) LIKE %L) IS NOT TRUE) EXECUTE FUNCTION %s$sql$,
		CASE kind WHEN 'p' THEN 'palisade_guard_partitions' ELSE 'palisade_guard_rows' END || suffix, member,
		'%/@home@' || key || '%', call);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_remedies(root regclass, wanted text[], strictly boolean, among oid[] DEFAULT NULL)
RETURNS TABLE (step int, target regclass, statement text) LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_mergejoin = off SET enable_hashjoin = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	guard regproc := coalesce(
		(SELECT min(function) FROM @_triggers() WHERE relation = root AND arguments = wanted),
		CASE WHEN strictly THEN '@_guard()'::regprocedure ELSE '@_require()'::regprocedure END);
	suffix text := CASE WHEN among IS NULL THEN '' ELSE '_' || @_suffix(clock_timestamp()) END;
BEGIN
	RETURN QUERY SELECT 1, root, format('DROP TRIGGER %I ON %s', name, root) FROM @_triggers()
		WHERE relation = root AND is_strict AND strictly AND arguments <> wanted AND NOT is_clone AND (root = ANY (among)) IS NOT FALSE;
	RETURN QUERY SELECT CASE kind WHEN 'p' THEN 2 ELSE 3 END, member,
			@_creation(member, kind, for_rows, guard, wanted, strictly, suffix)
		FROM @_lacking(root, wanted, strictly, among);
	RETURN QUERY SELECT 4 + is_clone::int, relation::regclass, format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation::regclass, name)
		FROM @_triggers()
		WHERE relation = ANY (coalesce(among, ARRAY(SELECT @_family(root)::oid))) AND strictly AND is_strict AND mode <> 'A';
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_repair(root regclass, wanted text[], strictly boolean, among oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	done int := 0;
	statements text[];
	item text;
BEGIN
	PERFORM set_config('palisade.protecting', 'on', true);
	LOOP
		SELECT step, array_agg(statement) INTO done, statements FROM @_remedies(root, wanted, strictly, among)
			WHERE step > done GROUP BY step ORDER BY step LIMIT 1;
		EXIT WHEN NOT FOUND;
		FOREACH item IN ARRAY statements LOOP
			EXECUTE item;
		END LOOP;
	END LOOP;
	PERFORM set_config('palisade.protecting', '', true);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_drop_trigger(target oid, name name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM set_config('palisade.protecting', 'on', true);
	EXECUTE format('DROP TRIGGER %I ON %s', name, target::regclass);
	PERFORM set_config('palisade.protecting', '', true);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_protections_of(locks text[])
RETURNS TABLE (name text, relation regclass, rule text, is_stored boolean, lacks_event_triggers boolean, gaps regclass[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	WITH stored AS MATERIALIZED (
		SELECT * FROM @_stored_rules(NULL::name[])
	), wanted AS (
		SELECT CASE WHEN locks IS NOT NULL THEN ARRAY(SELECT relation FROM stored WHERE jsonb_exists_any(rule->'locks', locks)
			UNION SELECT tgrelid FROM pg_trigger JOIN (SELECT convert_to(to_json(lock)::text, getdatabaseencoding()) FROM unnest(locks) AS lock OFFSET 0) AS named(bytes)
				ON position(bytes IN tgargs) > 0) END AS tables
	)
	SELECT coalesce(root::text, format('%I.%I', schema_name, table_name)), root, coalesce(arguments[1], rule::text), rule IS NOT NULL,
			is_ddl_fenced IS TRUE AND NOT (SELECT @_is_ddl_fenced()),
			ARRAY(SELECT DISTINCT target FROM @_remedies(root, arguments, true)
				WHERE has_table_privilege(@_caller(), target, 'TRUNCATE') OR NOT EXISTS (
					SELECT FROM @_triggers() AS t WHERE t.relation = target AND is_strict AND is_clone AND mode = 'A'))
		FROM (SELECT * FROM @_roots((TABLE wanted)) WHERE is_strict) AS roots
			FULL JOIN stored ON relation = root::oid
		WHERE root IS NOT NULL OR relation IS NULL
$$;

-- ## Locks busy tables

CREATE OR REPLACE FUNCTION @home@.palisade_try_lock(tables regclass[], mode text, wait interval) RETURNS regclass
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 AS $$
DECLARE
	deadline timestamptz;
	item regclass;
BEGIN
	PERFORM set_config('lock_timeout', (extract(epoch FROM current_setting('deadlock_timeout')::interval) * 1500)::int::text, true);
	FOREACH item IN ARRAY tables LOOP
		EXECUTE format('LOCK TABLE %s IN SHARE UPDATE EXCLUSIVE MODE', item);
	END LOOP;
	deadline := clock_timestamp() + wait;
	FOREACH item IN ARRAY tables LOOP
		PERFORM set_config('lock_timeout', greatest(1, extract(epoch FROM deadline - clock_timestamp()) * 1000)::int::text, true);
		EXECUTE format('LOCK TABLE %s IN %s MODE', item, mode);
	END LOOP;
	RETURN NULL;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
	RETURN item;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_outwait(busy regclass, wanted text, deadline timestamptz) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	blockers text[];
	processes text;
	next_warning timestamptz := clock_timestamp() + '2 s';
BEGIN
	LOOP
		SELECT array_agg(virtualtransaction), string_agg(DISTINCT pid::text, ', ') INTO blockers, processes FROM pg_locks
			WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
				AND relation IN (SELECT @_family(busy)) AND granted AND pid IS DISTINCT FROM pg_backend_pid()
				AND (wanted = 'ACCESS EXCLUSIVE' OR mode NOT IN ('AccessShareLock', 'RowShareLock'))
				AND mode NOT IN ('SIReadLock', 'ShareUpdateExclusiveLock') AND (blockers IS NULL OR virtualtransaction = ANY (blockers));
		IF clock_timestamp() > deadline THEN
			RAISE lock_not_available USING MESSAGE = format('palisade: %s stayed in use%s, so nothing was changed; try again',
				busy, ' by the process ' || processes);
		ELSIF clock_timestamp() > next_warning AND processes IS NOT NULL THEN
			RAISE WARNING 'palisade: waiting for the process %, which uses %', processes, busy;
			next_warning := next_warning + '10 s';
		END IF;
		PERFORM pg_sleep(0.1);
		EXIT WHEN blockers IS NULL;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_lock_tables(tables regclass[], mode text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	deadline timestamptz := clock_timestamp() + coalesce(nullif(current_setting('lock_timeout')::interval, '0'), '30 s');
	longest interval := least('500 ms', current_setting('deadlock_timeout')::interval / 2);
	tries int := 0;
	busy regclass;
BEGIN
	IF mode NOT IN ('SHARE ROW EXCLUSIVE', 'ACCESS EXCLUSIVE') THEN
		RAISE EXCEPTION 'palisade: % is no mode for a change of triggers', mode USING ERRCODE = 'PF400';
	END IF;
	LOOP
		busy := @_try_lock(tables, mode, least(interval '100 ms' * (1 + tries / 8), longest));
		EXIT WHEN busy IS NULL;
		PERFORM @_outwait(busy, mode, deadline);
		tables := busy || array_remove(tables, busy);
		tries := tries + 1;
	END LOOP;
END
$$;

-- ## Protects tables

CREATE OR REPLACE FUNCTION @home@.palisade_fence_tables(tables text[], cluster text, locks text[], roles text[] DEFAULT '{}')
RETURNS void LANGUAGE sql AS $$
	SELECT @_apply_rule(ARRAY(SELECT @_find_table(name) FROM pg_catalog.unnest(tables) AS name),
		cluster, locks, roles)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_report_tables(tables text[], cluster text, locks text[], roles text[] DEFAULT '{}')
RETURNS void LANGUAGE sql AS $$
	SELECT @_set_rule(ARRAY(SELECT @_find_table(name) FROM pg_catalog.unnest(tables) AS name),
		cluster, locks, roles, true)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_fence(target regclass, cluster text, locks text[], roles text[] DEFAULT '{}') RETURNS void
LANGUAGE sql AS $$ SELECT @_apply_rule(ARRAY[target], cluster, locks, roles) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_find_table(name text) RETURNS regclass LANGUAGE plpgsql STABLE AS $$
DECLARE
	exact pg_catalog.regclass := (
		SELECT c.oid FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
			WHERE (relname = name AND pg_table_is_visible(c.oid))
				OR (relname = substr(name, strpos(name, '.') + 1) AND nspname = split_part(name, '.', 1) AND strpos(name, '.') > 0)
			ORDER BY relname::text = name DESC LIMIT 1);
BEGIN
	RETURN coalesce(exact, name::regclass);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_apply_rule(targets regclass[], cluster text, locks text[], roles text[]) RETURNS void
LANGUAGE sql AS $$ SELECT @_set_rule(targets, cluster, locks, roles, false) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_rule(targets regclass[], cluster text, locks text[], roles text[], reports boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	wanted jsonb := jsonb_build_object('cluster', cluster, 'locks', locks, 'roles', roles);
	unknown text := (SELECT min(named) FROM unnest(roles) AS named
		WHERE named NOT IN (SELECT rolname::text FROM pg_roles) AND (named = '' OR NOT reports));
	family oid[] := ARRAY(SELECT @_family(target) FROM unnest(targets) AS target);
BEGIN
	PERFORM @_check_arguments(targets, cluster, locks);
	IF unknown <> '' AND '' <> ALL (roles) AND @_is_private(cluster) THEN
		PERFORM @_tell_test(format(
			'the role %I does not exist, so no test shows which of its writes lack a token; production needs this role', unknown));
	ELSIF roles IS NULL OR unknown IS NOT NULL THEN
		RAISE EXCEPTION 'palisade: the role % does not exist', quote_ident(unknown) USING ERRCODE = 'PF400';
	END IF;
	targets := ARRAY(SELECT target FROM unnest(targets) AS target
		WHERE NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = target AND inhparent = ANY (family)));
	PERFORM @_check_target(target), @_check_kind(target), @_check_owner(target)
		FROM unnest(targets) AS target;
	PERFORM @_check_catalog(targets::oid[], true), @_watch_ddl();
	IF reports THEN
		PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));
		targets := ARRAY(SELECT target FROM unnest(targets) AS target WHERE NOT @_enforces(target, wanted));
		family := ARRAY(SELECT @_family(target) FROM unnest(targets) AS target);
	END IF;
	PERFORM @_store_rule(schema_name, table_name, NULL::jsonb) FROM @_rules_of(family)
		WHERE relation <> ALL (targets::oid[]);
	PERFORM @_store_rule(nspname, relname, @_rule_for(c.oid::regclass, wanted, reports))
		FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace WHERE c.oid = ANY (targets::oid[]) AND relpersistence <> 't';
	PERFORM @_set_triggers(targets, ARRAY[wanted::text], true, reports);
	PERFORM @_set_counters() FROM pg_class WHERE oid = ANY (targets::oid[]) AND relpersistence <> 't' LIMIT 1;
	PERFORM @_hand_over_aliases(target) FROM unnest(targets) AS target;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_rule_for(target regclass, rule jsonb, reports boolean) RETURNS jsonb LANGUAGE sql STABLE AS $$
	SELECT rule || CASE WHEN reports THEN jsonb_build_object('reports', (pg_identify_object('pg_class'::regclass, target, 0)).identity) ELSE '{}' END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_enforces(target regclass, wanted jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	enforced pg_catalog.record;
BEGIN
	SELECT root, arguments INTO enforced FROM @_roots(ARRAY(SELECT @_family(target)::oid))
		WHERE strpos(arguments[1], ', "reports": "') = 0 ORDER BY (root, arguments) = (target, ARRAY[wanted::text]) LIMIT 1;
	IF FOUND AND (enforced.root, enforced.arguments) <> (target, ARRAY[wanted::text]) THEN
		RAISE EXCEPTION 'palisade: % enforces a rule already, so it cannot only report; to go back, unprotect it first', enforced.root
			USING ERRCODE = 'PF400';
	END IF;
	RETURN FOUND;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_protect(target regclass, cluster text, VARIADIC locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF EXISTS (SELECT FROM @_triggers() WHERE is_strict AND relation IN (SELECT @_family(target)))
		OR EXISTS (SELECT FROM @_rules_of(ARRAY[target::oid])) THEN
		PERFORM @_fence(target, cluster, locks, '{}'::text[]);
		RETURN;
	END IF;
	PERFORM @_check_arguments(ARRAY[target], cluster, locks), @_check_target(target);
	PERFORM @_watch_ddl();
	PERFORM @_set_triggers(ARRAY[target], array_remove(cluster || locks, NULL), false);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_unprotect(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	had_rule boolean;
BEGIN
	PERFORM @_check_target(target) FROM pg_class WHERE oid = target AND relkind IN ('r', 'p');
	PERFORM @_store_rule(schema_name, table_name, NULL::jsonb)
		FROM @_rules_of(ARRAY(SELECT @_family(target)::oid));
	had_rule := FOUND;
	PERFORM @_set_triggers(ARRAY[target], NULL::text[], false);
	PERFORM @_set_counters() WHERE had_rule;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_unprotect_tables(tables text[]) RETURNS void LANGUAGE sql AS
$$ SELECT count(@_unprotect(@_find_table(name))) FROM pg_catalog.unnest(tables) AS name $$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_triggers(targets regclass[], wanted text[], strictly boolean, reports boolean DEFAULT false)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	changed regclass[] := '{}';
	mode text := 'SHARE ROW EXCLUSIVE';
	item regclass;
	own text[] := wanted;
BEGIN
	FOREACH item IN ARRAY targets LOOP
		IF reports THEN
			own := ARRAY[@_rule_for(item, wanted[1]::jsonb, true)::text];
		END IF;
		IF EXISTS (SELECT FROM @_outdated(item, own)) THEN
			changed := changed || item;
			mode := 'ACCESS EXCLUSIVE';
		ELSIF own IS NOT NULL AND EXISTS (SELECT FROM @_remedies(item, own, strictly)) THEN
			changed := changed || item;
		END IF;
	END LOOP;
	PERFORM @_lock_tables(changed, mode);
	FOREACH item IN ARRAY changed LOOP
		IF reports THEN
			own := ARRAY[@_rule_for(item, wanted[1]::jsonb, true)::text];
		END IF;
		PERFORM @_drop_trigger(relation, name) FROM @_outdated(item, own);
		PERFORM @_repair(item, own, strictly, NULL::oid[]) WHERE own IS NOT NULL;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_outdated(root regclass, wanted text[]) RETURNS TABLE (relation oid, name name)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
	RETURN QUERY SELECT tgrelid, tgname FROM pg_trigger LEFT JOIN @_triggers() ON relation = tgrelid AND name = tgname
		WHERE tgrelid = ANY (ARRAY(SELECT @_family(root)::oid)) AND tgparentid = 0
			AND @_is_own_name(tgname)
			AND ((arguments = wanted) IS NOT TRUE
				OR (NOT is_strict AND mode IN ('D', 'R'))
				OR (tgqual IS NOT NULL AND strpos(pg_get_triggerdef(pg_trigger.oid), '%/@home@/') = 0
					AND (SELECT count(*) > 1 FROM pg_proc WHERE proname = 'palisade_lock_change'))
				OR (is_for_rows AND relation <> root AND (SELECT relkind = 'p' FROM pg_class WHERE oid = root))
				OR (is_strict AND NOT name ^@ 'palisade_guard' AND current_setting('palisade.upgrading', true) IS DISTINCT FROM 'on'));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_renew(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	wanted text[] := (SELECT arguments FROM @_roots(ARRAY[target::oid]) WHERE root = target AND is_strict);
	first_step int := (SELECT min(step) FROM @_remedies(target, wanted, true) WHERE wanted IS NOT NULL);
BEGIN
	IF first_step IS NOT NULL THEN
		PERFORM @_check_kind(target), @_check_owner(target);
		PERFORM @_lock_tables(ARRAY[target], CASE first_step WHEN 1 THEN 'ACCESS EXCLUSIVE' ELSE 'SHARE ROW EXCLUSIVE' END);
		PERFORM @_repair(target, wanted, true, NULL::oid[]);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_arguments(targets regclass[], cluster text, locks text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF array_position(targets, NULL) > 0 OR cluster IS NULL OR coalesce(cardinality(array_remove(locks, NULL)), 0) = 0 THEN
		RAISE EXCEPTION 'palisade: a protection needs a table, a cluster ID and a lock' USING ERRCODE = 'PF400';
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_target(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	problem text := (SELECT CASE
		WHEN relkind = 'm' THEN 'is not a table, and a materialized view cannot have triggers; protect any table with the same lock '
			'as a superuser, and PostgreSQL also refuses the REFRESH of a stale job'
		WHEN relkind NOT IN ('r', 'p') THEN 'is not a table; for a view, protect the tables that it reads'
		WHEN relname IN ('palisade_marks', 'palisade_rules') THEN 'belongs to the fence itself'
		WHEN EXISTS (SELECT FROM @_triggers() WHERE relation = target AND is_clone)
			THEN 'is a partition of a protected table; name that table instead'
		END FROM pg_class WHERE oid = target);
BEGIN
	IF problem IS NOT NULL THEN
		RAISE EXCEPTION 'palisade: % %', target, problem USING ERRCODE = 'PF400';
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_kind(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	query text;
	hypertable text;
BEGIN
	FOR query IN
		SELECT format('SELECT min(format(''%%I.%%I'', %s)) FROM %s WHERE format(''%%I.%%I'', %1$s) = ANY ($1)', columns, c.oid::regclass)
			FROM (VALUES ('_timescaledb_catalog', 'hypertable', 'schema_name, table_name'),
					('timescaledb_information', 'hypertables', 'hypertable_schema, hypertable_name')) AS lists(schema, name, columns)
				JOIN pg_namespace AS n ON nspname = schema JOIN pg_class AS c ON relnamespace = n.oid AND relname = name
			WHERE has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
				AND (@_is_superuser(pg_get_userbyid(relowner)) OR pg_get_userbyid(relowner) = current_user
					OR EXISTS (SELECT FROM pg_depend WHERE objid = c.oid AND deptype = 'e'))
	LOOP
		EXECUTE query INTO hypertable USING ARRAY(SELECT id::regclass::text FROM unnest(@_ancestors(ARRAY[target::oid])) AS id);
		IF hypertable IS NOT NULL THEN
			RAISE EXCEPTION 'palisade: % is a hypertable, whose chunks take no triggers; leave it unprotected, and protect a plain table %',
				hypertable, 'that the job changes in the same transactions' USING ERRCODE = 'PF400';
		END IF;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_owner(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT pg_has_role((SELECT relowner FROM pg_class WHERE oid = target), 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = format('palisade: this role may not change %s; use the role that owns the table', target);
	END IF;
END
$$;

-- ## Decides which DDL needs a token

CREATE OR REPLACE FUNCTION @home@.palisade_check_ddl() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	changed oid[];
	locked oid[];
	before jsonb;
BEGIN
	IF current_setting('palisade.protecting', true) = 'on' THEN
		RETURN;
	ELSIF TG_EVENT = 'ddl_command_start' THEN
		PERFORM @_check_connection(false);
		PERFORM @_check_detach() WHERE TG_TAG = 'ALTER TABLE' AND right(current_query(), 4000) ILIKE '%concurrently%';
	ELSIF TG_EVENT = 'sql_drop' THEN
		PERFORM @_drop_events(NULL::regnamespace) FROM pg_event_trigger_dropped_objects()
			WHERE object_identity = 'palisade_changes on @_marks' AND object_type = 'trigger';
		PERFORM @_check_dropped_catalog(), @_check_drops(TG_TAG);
	ELSIF TG_EVENT = 'table_rewrite' THEN
		PERFORM @_check_change(id::regclass::text, TG_TAG, @_rule_of(id))
			FROM pg_event_trigger_table_rewrite_oid() AS id WHERE pg_event_trigger_table_rewrite_reason() & 4 = 4;
	ELSE
		PERFORM @_check_connection(true), set_config('palisade.changed', '', true), set_config('palisade.freed', '', true);
		changed := @_changed_tables();
		IF changed <> '{}' AND TG_TAG ^@ 'ALTER' THEN
			locked := @_locked_tables('AccessExclusiveLock');
			before := @_describe(changed, @_present_parents(changed), locked);
			PERFORM @_check_alter(TG_TAG, changed, before, locked) WHERE before IS NOT NULL;
		END IF;
		PERFORM @_check_newcomers(TG_TAG, changed) WHERE changed <> '{}';
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_rule_of(target oid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT arguments[1] FROM @_triggers() WHERE relation = target AND is_strict ORDER BY is_for_rows LIMIT 1);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_change(target text, tag text, rule text) RETURNS void LANGUAGE sql STRICT AS
$$ SELECT @_check_rule(format('%s with %s', target, tag), rule::jsonb) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_connection(is_end boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	holds text := set_config('palisade.hold', NULL, true);
BEGIN
	IF holds <> '' AND is_end THEN
		PERFORM @_token_for('{}'::jsonb);
	ELSIF holds <> '' THEN
		PERFORM @_reject_connection(cluster, lock, slot, token, mark)
			FROM @_holds(holds) JOIN @_marks USING (cluster, lock, slot) WHERE token < mark;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_shape(target oid) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT jsonb_strip_nulls(jsonb_build_object('name', format('%I.%I', nspname, relname),
			'is_logged', nullif(relpersistence = 'p', false),
			'columns', ARRAY(SELECT concat_ws(' ', attnum, atttypid, atttypmod, attname) FROM pg_attribute
				WHERE attrelid = target AND attnum > 0 AND NOT attisdropped)))
		FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace WHERE c.oid = target);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_locked_tables(wanted text) RETURNS oid[] LANGUAGE sql AS $$
	SELECT ARRAY(SELECT DISTINCT relation FROM pg_locks WHERE pid = pg_backend_pid() AND relation >= 16384 AND mode = coalesce(wanted, mode))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_present_parents(tables oid[]) RETURNS oid[] LANGUAGE plpgsql AS $$
BEGIN
	RETURN ARRAY(SELECT DISTINCT parent FROM unnest(tables) AS id, @_parents(id) AS parent);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_describe(changed oid[], new_parents oid[], locked oid[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	parents oid[] := new_parents || ARRAY(SELECT DISTINCT parent FROM unnest(changed) AS id, @_parents(id) AS parent);
BEGIN
	RETURN (WITH protected AS (
			SELECT DISTINCT ON (relation) relation AS id, arguments[1] AS rule FROM @_triggers()
				WHERE relation = ANY (changed || parents) AND is_strict ORDER BY relation, is_for_rows
		), covered AS (
			SELECT id, rule FROM protected, @_parents(id) AS parent
				WHERE parent IN (SELECT unnest(changed)) AND (parent, rule) IN (TABLE protected)
		)
		SELECT jsonb_object_agg(id, jsonb_build_object('rule', rule, 'shape', @_shape(id),
				'children', ARRAY(SELECT child FROM unnest(locked) AS child, @_parents(child) AS parent WHERE parent = id)))
			FROM (TABLE protected EXCEPT TABLE covered) AS described);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_filled(target oid) RETURNS boolean LANGUAGE sql AS $$
	SELECT EXISTS (SELECT FROM pg_class WHERE oid = ANY (ARRAY(SELECT @_family(target::regclass)::oid)) AND relkind = 'f')
		OR EXISTS (SELECT FROM @_family(target::regclass) AS member WHERE pg_relation_size(member) > 0)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_detach() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	query text := regexp_replace(current_query(), E'("[^"]*")|--[^\\n]*|/[*]([^*]|[*]+[^*/])*[*]+/', E'\\1 ', 'g');
	named text[] := parse_ident(substring(query, E'(?i)\\mDETACH\\s+PARTITION\\M([^;'']+)\\mCONCURRENTLY[\\s;]*$'), false);
	last int := cardinality(named);
	partition oid;
BEGIN
	FOR partition IN
		SELECT min(c.oid) FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace JOIN pg_inherits ON inhrelid = c.oid
			WHERE relname = named[last]::name AND nspname = coalesce(named[last - 1]::name, nspname)
			HAVING every(@_rule_of(inhparent) IS NOT NULL) AND count(DISTINCT @_rule_of(inhparent)) = 1
	LOOP
		PERFORM @_check_change(partition::regclass::text, 'ALTER TABLE', @_rule_of(partition))
			WHERE @_is_filled(partition);
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_drops(tag text) RETURNS void LANGUAGE plpgsql STABLE AS $$
BEGIN
	PERFORM @_check_change(object_identity, tag, coalesce(@_rule_of(objid),
			(SELECT rule::text FROM @_stored_rules(address_names[2:2]::name[]) AS r WHERE r.schema_name = address_names[1])))
		FROM pg_event_trigger_dropped_objects() WHERE object_type IN ('table', 'table column', 'foreign table') AND NOT is_temporary;
	PERFORM set_config('palisade.stripped', array_agg(c.oid)::text, true)
		FROM pg_event_trigger_dropped_objects() JOIN pg_namespace AS n ON nspname = address_names[1]
			JOIN pg_class AS c ON relnamespace = n.oid AND relname = address_names[2]
		WHERE tag = 'DROP TRIGGER' AND address_names[3] ^@ 'palisade_';
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_changed_tables() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	command record;
	named oid[] := coalesce(nullif(current_setting('palisade.stripped', true), ''), '{}');
	altered oid[] := '{}';
BEGIN
	FOR command IN SELECT objid, object_type, command_tag FROM pg_event_trigger_ddl_commands()
		WHERE command_tag ~ '^(CREATE|ALTER|SELECT)' AND schema_name IS DISTINCT FROM 'pg_temp'
	LOOP
		named := named || CASE
			WHEN command.object_type ~ '^(foreign )?table( column)?$' THEN ARRAY[command.objid]
			WHEN command.object_type = 'trigger' THEN ARRAY(SELECT tgrelid FROM pg_trigger WHERE oid = command.objid)
			WHEN command.object_type = 'schema' THEN ARRAY(SELECT oid FROM pg_class WHERE relnamespace = command.objid AND relkind IN ('r', 'p'))
			WHEN command.object_type ^@ 'composite type'
				THEN ARRAY(SELECT c.oid FROM pg_class AS c JOIN pg_type AS t ON t.oid = reloftype WHERE typrelid = command.objid)
		END;
		altered := altered || ARRAY(SELECT command.objid WHERE command.command_tag = 'ALTER TABLE');
		PERFORM @_check_schema(command.objid) WHERE command.object_type = 'schema';
	END LOOP;
	PERFORM @_check_catalog(named, false);
	altered := ARRAY(SELECT id FROM unnest(altered) AS id, @_rule_of(id) AS own
		WHERE own = ALL (SELECT rule::text FROM @_rules_of(ARRAY[id])) AND own IS NOT NULL);
	IF altered <> '{}' THEN
		named := ARRAY(SELECT unnest(named) EXCEPT SELECT unnest(altered)) || ARRAY(SELECT child
			FROM unnest(@_locked_tables(NULL::text)) AS child, @_parents(child) AS parent WHERE parent = ANY (altered));
	END IF;
	RETURN ARRAY(SELECT @_family(item::regclass)::oid FROM unnest(named) AS item UNION SELECT unnest(altered));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_alter(tag text, changed oid[], before jsonb, locked oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	moved record;
BEGIN
	PERFORM @_check_change(value->'shape'->>'name', tag, value->>'rule') FROM jsonb_each(before)
		WHERE key::oid = ANY (changed) AND NOT @_shape(key::oid) @> (value->'shape');
	FOR moved IN
		SELECT parent, child, is_now IS NULL AS has_left
			FROM (SELECT key::oid, id::oid, true FROM jsonb_each(before), jsonb_array_elements_text(value->'children') AS id)
					AS earlier(parent, child, was)
				FULL JOIN (SELECT parent, child, true FROM unnest(locked) AS child, @_parents(child) AS parent
					WHERE before->parent::text IS NOT NULL) AS later(parent, child, is_now) USING (parent, child)
			WHERE was IS DISTINCT FROM is_now AND ARRAY[parent, child] && changed
	LOOP
		IF @_is_filled(moved.child) THEN
			PERFORM @_check_change(moved.parent::regclass::text, tag, before->moved.parent::text->>'rule');
		ELSIF moved.has_left THEN
			PERFORM set_config('palisade.freed', ARRAY[moved.child]::text, true);
		END IF;
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_newcomers(tag text, changed oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	protection record;
BEGIN
	FOR protection IN SELECT * FROM @_roots(changed) LOOP
		PERFORM @_check_change(member::text, tag, protection.arguments[1])
			FROM @_lacking(protection.root, protection.arguments, true, changed)
			WHERE protection.is_strict AND tag NOT LIKE '% TRIGGER' AND NOT for_rows
				AND @_is_filled(member::oid);
		PERFORM set_config('palisade.changed', changed::text, true);
	END LOOP;
END
$$;

-- ## Notices a snapshot that is older than the catalog

CREATE OR REPLACE FUNCTION @home@.palisade_has_old_snapshot() RETURNS boolean LANGUAGE sql STABLE AS
$$ SELECT current_setting('transaction_isolation') IN ('repeatable read', 'serializable') $$;

CREATE OR REPLACE FUNCTION @home@.palisade_refuse_snapshot(target text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE serialization_failure USING MESSAGE = format(
		'palisade: another session has changed %s since this transaction began; repeat the transaction, or use READ COMMITTED', target);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_catalog(tables oid[], are_protected boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	item oid;
	named text[];
	is_protected boolean;
BEGIN
	IF NOT @_has_old_snapshot() THEN
		RETURN;
	END IF;
	FOREACH item IN ARRAY @_ancestors(tables) LOOP
		named := (pg_identify_object_as_address('pg_class'::regclass, item, 0)).object_names;
		is_protected := are_protected OR @_rule_of(item) IS NOT NULL OR (to_regclass('@_rules') IS NOT NULL
			AND EXISTS (SELECT FROM @_rules WHERE schema_name = named[1] AND table_name = named[2]));
		CONTINUE WHEN NOT is_protected;
		PERFORM @_refuse_snapshot(item::regclass::text)
			WHERE ARRAY(SELECT c.oid FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
					WHERE nspname = named[1] AND relname = named[2]) <> ARRAY[item] AND named[1] !~ '^pg_temp'
				OR EXISTS (SELECT FROM pg_trigger AS t WHERE tgrelid = item AND tgname ^@ 'palisade_'
					AND (pg_get_triggerdef(t.oid) IS NULL OR (tgparentid <> 0 AND tgparentid NOT IN (SELECT oid FROM pg_trigger WHERE oid = t.tgparentid))))
				OR (item = ANY (tables) AND EXISTS (
					SELECT relid::oid FROM pg_partition_tree(item) EXCEPT SELECT @_family(item::regclass)::oid));
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_schema(schema oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF @_has_old_snapshot() AND to_regclass('@_rules') IS NOT NULL AND has_schema_privilege(schema, 'USAGE') THEN
		PERFORM @_check_catalog(array_remove(ARRAY(SELECT to_regclass(format('%I.%I', schema_name, table_name))::oid
			FROM @_rules WHERE quote_ident(schema_name) = schema::regnamespace::text), NULL), true);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_check_dropped_catalog() RETURNS void LANGUAGE sql STABLE AS $$
	SELECT @_refuse_snapshot(object_identity) FROM pg_event_trigger_dropped_objects()
		WHERE @_has_old_snapshot() AND object_type = 'trigger' AND NOT original AND address_names[3] ^@ 'palisade_guard'
			AND NOT EXISTS (SELECT FROM pg_trigger WHERE oid = objid)
$$;

-- ## The event triggers, and how they keep tables protected

CREATE OR REPLACE FUNCTION @home@.palisade_protect_children() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	changed oid[] := nullif(current_setting('palisade.changed', true), '');
	freed oid[] := nullif(current_setting('palisade.freed', true), '');
BEGIN
	IF current_setting('palisade.protecting', true) = 'on' THEN
		RETURN;
	ELSIF TG_EVENT = 'ddl_command_start' THEN
		PERFORM set_config('palisade.stripped', '', true);
		IF TG_TAG IN ('DROP TRIGGER', 'ALTER TABLE') AND strpos(current_query(), 'palisade_guard') > 0 THEN
			PERFORM @_answer_to_name();
		END IF;
	ELSIF changed IS NOT NULL THEN
		PERFORM @_merge_trigger(objid) FROM pg_event_trigger_ddl_commands() WHERE command_tag = 'CREATE TRIGGER';
		PERFORM @_repair(root, arguments, is_strict, CASE WHEN is_strict THEN changed ELSE array_remove(changed, root::oid) END)
			FROM @_roots(changed) WHERE is_strict OR TG_TAG NOT LIKE '% TRIGGER';
		PERFORM @_unprotect(id::regclass) FROM unnest(freed) AS id
			WHERE NOT EXISTS (SELECT FROM @_rules_of(ARRAY[id]))
				AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = id);
		IF TG_TAG = 'DROP TRIGGER' AND EXISTS (SELECT FROM @_roots(changed) WHERE is_strict) THEN
			RAISE NOTICE 'palisade: the table stays protected; to change that, run `palisade fence unprotect`';
		END IF;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_merge_trigger(created oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	pair record;
BEGIN
	SELECT relation, name, tgname INTO pair FROM pg_trigger AS t JOIN pg_class AS c ON c.oid = tgrelid JOIN @_triggers() ON relation = tgrelid
		WHERE t.oid = created AND tgname ^@ 'palisade_guard' AND @_is_own_name(tgname) AND pg_has_role(relowner, 'USAGE')
			AND name ^@ 'palisade_guard' AND name <> tgname AND is_for_rows = (tgtype & 1 = 1) AND is_strict AND NOT is_clone;
	IF FOUND THEN
		PERFORM @_drop_trigger(pair.relation, pair.tgname);
		PERFORM @_rename_trigger(pair.relation, pair.name, pair.tgname);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_answer_to_name() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	query text := regexp_replace(replace(current_query(), '"', ''), '[[:space:]]+', ' ', 'g');
	named record;
BEGIN
	FOR named IN
		SELECT DISTINCT ON (relation, is_for_rows) relation, name, wanted FROM (
				SELECT word[1], word[2] FROM regexp_matches(query, 'DROP TRIGGER (?:IF EXISTS )?(palisade_guard[a-z0-9_]*) ON ([^ ;]+)', 'gi') AS word
				UNION SELECT word[2], word[1] FROM regexp_matches(query, '([^ ]+) (?:EN|DIS)ABLE (?:ALWAYS |REPLICA )?TRIGGER (palisade_guard[a-z0-9_]*)', 'gi') AS word
			) AS words(wanted, target)
			JOIN pg_class AS c ON relname = substring(target, '[^.]*$')::name AND pg_has_role(relowner, 'USAGE')
			JOIN pg_namespace AS n ON n.oid = relnamespace AND target IN (relname, nspname || '.' || relname)
			JOIN @_triggers() ON relation = c.oid AND NOT is_clone
			WHERE regexp_replace(name, '_[0-9a-f]{12,}$', '') = regexp_replace(wanted, '_[0-9a-f]{12,}$', '')
				AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = wanted)
				AND (substring(name, '_([0-9a-f]{12,})$') COLLATE "C" >= @_suffix(statement_timestamp())) IS NOT TRUE
	LOOP
		PERFORM @_rename_trigger(named.relation, named.name, named.wanted::name);
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_suffix(at timestamptz) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT to_hex((date_part('epoch', at) * 1e6)::bigint) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_rename_trigger(target oid, old name, new name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM set_config('palisade.protecting', 'on', true);
	EXECUTE format('ALTER TRIGGER %I ON %s RENAME TO %I', old, target::regclass, new);
	PERFORM set_config('palisade.protecting', '', true);
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_missing_events() RETURNS TABLE (name text, event text, function regprocedure)
LANGUAGE sql STABLE AS $$
	SELECT name, event, function FROM (VALUES
			('start_check', 'ddl_command_start', '@_check_ddl()'::regprocedure),
			('start_repair', 'ddl_command_start', '@_protect_children()'),
			('drop_check', 'sql_drop', '@_check_ddl()'),
			('rewrite_check', 'table_rewrite', '@_check_ddl()'),
			('end_check', 'ddl_command_end', '@_check_ddl()'),
			('end_repair', 'ddl_command_end', '@_protect_children()')
		) AS needed(suffix, event, function), concat(left('@home@', 40), '_', suffix) AS name
		WHERE NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = name AND evtfoid = function AND evtenabled IN ('A', 'O'))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_is_ddl_fenced() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN current_setting('event_triggers', true) IS DISTINCT FROM 'off' AND NOT EXISTS (SELECT FROM @_missing_events());
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_watch_ddl() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	missing record;
BEGIN
	FOR missing IN SELECT * FROM @_missing_events() LOOP
		PERFORM FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user AND oid IN (
			SELECT proowner FROM @_functions() WHERE pronamespace = '@home@'::regnamespace
			UNION SELECT relowner FROM @_relations() WHERE relnamespace = '@home@'::regnamespace);
		IF FOUND THEN
			RAISE insufficient_privilege;
		END IF;
		IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = missing.name) THEN
			EXECUTE format('DROP EVENT TRIGGER %I', missing.name);
		END IF;
		EXECUTE format('CREATE EVENT TRIGGER %I ON %s EXECUTE FUNCTION %s', missing.name, missing.event, missing.function);
		EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', missing.name);
	END LOOP;
	RETURN true;
EXCEPTION WHEN insufficient_privilege THEN
	RAISE NOTICE 'palisade: DDL is not fenced, because the owner of the functions must create event triggers for that. %',
		'Protect a table again after you rebuild it, or add a child table or a partition';
	RETURN false;
END
$$;

-- ## The names that programs use without a schema

CREATE OR REPLACE FUNCTION @home@.palisade_schemas() RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN ARRAY(SELECT pronamespace FROM pg_proc WHERE proname = 'palisade_version' AND strpos(prosrc, '/* in @home@ */') > 0
		AND (pronamespace = '@home@'::regnamespace OR has_table_privilege(proowner, to_regclass('@_marks'), 'UPDATE') IS NOT FALSE));
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_alias(function name) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
	SELECT function ~ ('^palisade_(version|claim|admit|share|fence|fence_tables|protect|unprotect|uninstall|guard|require|stamp|raise'
		'|end_stale|announce|check_settings|commit_durably|take_over|check_tokens|reject|has_claimed|holds|token|refuse|is_exempt'
		'|check_rule|report_tables|unprotect_tables|protect_children|check_connection|check_ddl|watch_ddl|family|add_triggers)$')
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_add_aliases(front regnamespace) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	original record;
BEGIN
	IF front IS NULL OR front = '@home@'::regnamespace OR NOT has_schema_privilege(front, 'CREATE') OR EXISTS (
		SELECT FROM pg_proc WHERE proname = 'palisade_version' AND pronamespace = front AND NOT pg_has_role(proowner, 'USAGE')) THEN
		RETURN;
	END IF;
	IF to_regclass(front || '.palisade_marks') IS NULL THEN
		EXECUTE format('CREATE VIEW %s.palisade_marks AS TABLE @_marks', front);
		PERFORM @_revoke_defaults(to_regclass(front || '.palisade_marks'));
	END IF;
	FOR original IN
		SELECT oid, format('%s.%I(%s)', front, proname, oidvectortypes(proargtypes)) AS alias FROM @_functions()
			WHERE pronamespace = '@home@'::regnamespace AND @_has_alias(proname)
	LOOP
		EXECUTE @_alias(original.oid, front);
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', original.alias);
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s WITH GRANT OPTION', original.alias,
			(SELECT nspowner::regrole FROM pg_namespace WHERE oid = front));
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_hand_over_aliases(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
	front oid;
	heir regrole;
	item text;
BEGIN
	SELECT n.oid, t.relowner INTO front, heir FROM pg_class AS t JOIN pg_namespace AS n ON n.oid = t.relnamespace
			JOIN pg_proc AS alias ON alias.pronamespace = n.oid AND alias.proname = 'palisade_version'
			JOIN pg_proc AS own ON own.oid = '@_version()'::regprocedure AND own.proowner = alias.proowner AND own.oid <> alias.oid
		WHERE t.oid = target AND pg_has_role(own.proowner, 'USAGE') AND has_schema_privilege(t.relowner, n.oid, 'CREATE')
			AND NOT pg_has_role(t.relowner, nspowner, 'USAGE') AND NOT pg_has_role(t.relowner, own.proowner, 'USAGE')
			AND has_table_privilege(t.relowner, '@_marks', 'UPDATE');
	FOR item IN
		SELECT format('ALTER FUNCTION %s OWNER TO %s', oid::regprocedure, heir) FROM @_functions() WHERE pronamespace = front
		UNION ALL SELECT format('GRANT DELETE ON @_marks TO %s; ALTER VIEW %s OWNER TO %1$s', heir, oid::regclass)
			FROM @_relations() WHERE relnamespace = front AND relkind = 'v'
	LOOP
		EXECUTE item;
	END LOOP;
EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN
	RAISE NOTICE 'palisade: the role % cannot drop the functions of the fence in its schema: %', heir, SQLERRM;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_alias(original oid, front regnamespace) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT format('CREATE OR REPLACE FUNCTION %s.%I(%s) RETURNS %s ', front, proname, pg_get_function_arguments(oid),
			pg_get_function_result(oid)) || CASE
		WHEN proname = 'palisade_version' THEN format('LANGUAGE sql AS %L', prosrc)
		WHEN prorettype::regtype::text LIKE '%trigger' THEN format('LANGUAGE plpgsql %s AS %L',
			CASE WHEN proconfig IS NOT NULL THEN 'SET search_path = pg_catalog, pg_temp' END, prosrc)
		WHEN prorettype = 'bigint'::regtype THEN format('LANGUAGE plpgsql AS %L', format('BEGIN RETURN %s; END', call))
		ELSE format('LANGUAGE sql AS %L', 'SELECT * FROM ' || call) END
	FROM pg_proc, format('@home@.%I(%s)', proname, (
		SELECT string_agg(CASE WHEN place = pronargs AND provariadic <> 0 THEN 'VARIADIC $' ELSE '$' END || place, ', ')
			FROM generate_series(1, pronargs) AS place)) AS call
	WHERE oid = original
$$;

-- ## Functions that only earlier versions call, for example in a transaction that is open during the upgrade

CREATE OR REPLACE FUNCTION @home@.palisade_announce(high_key int, low_key int, token bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS
$$ SELECT @_limit_idle_time('', @_show_token((high_key::bigint << 31) + low_key, token)) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_take_over(
	of_cluster text, of_lock text, of_slot bigint, token bigint, high_key int, low_key int
) RETURNS void LANGUAGE sql AS $$ SELECT @_insist(of_cluster, of_lock, of_slot, token, true) $$;

CREATE OR REPLACE FUNCTION @home@.palisade_add_triggers(target regclass, call text, row_condition text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
	SELECT @_set_triggers(ARRAY[target], array_agg(replace(word[1], '''''', '''')), call ^@ 'palisade_guard')
		FROM regexp_matches(call, $pattern$'(([^']|'')*)'$pattern$, 'g') AS word
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_protections()
RETURNS TABLE (name text, relation regclass, rule text, is_stored boolean, lacks_event_triggers boolean, gaps regclass[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ SELECT * FROM @_protections_of(NULL) $$;

DO $$
DECLARE
	old regprocedure;
BEGIN
	FOR old IN SELECT to_regprocedure('@_' || signature) FROM unnest(ARRAY['make_room()', 'describe(oid[], oid[])',
		'missing(regclass, text[], boolean)', 'repairs(regclass, text[], boolean)', 'set_triggers(regclass[], text[], boolean)',
		'definition(regclass, "char", boolean, regproc, text[], boolean)', 'check_alter(text, oid[], jsonb)', 'moved_children(jsonb, oid[])',
		'is_test_write(text[], text)'
	]) AS signature
	LOOP
		CONTINUE WHEN old IS NULL;
		EXECUTE format('DROP FUNCTION %s', old);
	END LOOP;
END
$$;

-- ## Finishes an installation, and removes it

CREATE OR REPLACE FUNCTION @home@.palisade_functions()
RETURNS TABLE (oid oid, proname name, pronamespace oid, proowner oid, proargtypes oidvector) LANGUAGE sql STABLE AS $$
	SELECT p.oid, p.proname, p.pronamespace, p.proowner, p.proargtypes FROM pg_proc AS own JOIN pg_proc AS p USING (proname, proargtypes)
		WHERE own.pronamespace = '@home@'::regnamespace AND proname = ANY ('@functions@'::name[])
			AND (p.oid = own.oid OR (p.pronamespace = ANY (@_schemas()) AND @_has_alias(proname)))
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_relations()
RETURNS TABLE (oid oid, relname name, relnamespace oid, relowner oid, relkind "char") LANGUAGE sql STABLE AS $$
	SELECT oid, relname, relnamespace, relowner, relkind FROM pg_class
		WHERE (relname = 'palisade_marks' AND relnamespace = ANY (@_schemas()))
			OR (relname ~ '^palisade_(rules|late_(token|count)_[1-8]|count_[0-9]+_[1-8]|marks_(pace|wait|(by_id|by_token|closed)_[0-9]+))$'
				AND relnamespace = '@home@'::regnamespace)
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_up(front regnamespace, owner regrole) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	earlier regclass := to_regclass(front || '.palisade_marks');
BEGIN
	IF to_regclass('@_marks') IS NULL AND earlier IS NULL THEN
		PERFORM @_create_marks();
	ELSIF to_regclass('@_marks') IS NULL THEN
		IF NOT has_schema_privilege(front, 'CREATE') THEN
			RAISE insufficient_privilege USING MESSAGE = format('permission denied for schema %s', front);
		END IF;
		PERFORM @_lock_tables(ARRAY[earlier], 'ACCESS EXCLUSIVE'), set_config('palisade.upgrading', 'on', true);
		PERFORM @_move_marks(earlier);
	END IF;
	PERFORM @_add_aliases(front);
	PERFORM @_set_rights(front, owner);
	PERFORM @_guard_tables();
	PERFORM @_drop_events(front) WHERE front IS NOT NULL;
	IF EXISTS (SELECT FROM pg_trigger JOIN @_functions() AS f ON f.oid = tgfoid WHERE proname ~ '_(guard|require)$') THEN
		PERFORM @_watch_ddl();
		PERFORM @_adopt_rules(), @_warn_of_bypasses();
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_set_rights(front regnamespace, owner regrole) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	places oid[] := ARRAY['@home@'::regnamespace, front];
	installer oid := quote_ident(current_user)::regrole;
	item text;
BEGIN
	FOR item IN
		SELECT format('ALTER TABLE %s OWNER TO %s', oid::regclass, owner) FROM @_relations()
			WHERE relowner <> owner AND (relnamespace = places[1] OR (relnamespace = front AND relowner = installer))
		UNION ALL SELECT format('ALTER FUNCTION %s OWNER TO %s', oid::regprocedure, owner) FROM @_functions()
			WHERE proowner <> owner AND pg_has_role(proowner, 'USAGE') AND (pronamespace = places[1] OR (pronamespace = front AND proowner = installer))
		UNION ALL SELECT format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', oid::regprocedure) FROM @_functions()
			WHERE pronamespace = places[1] AND NOT has_function_privilege('public', oid, 'EXECUTE')
		UNION ALL SELECT format('GRANT SELECT ON %s TO PUBLIC', oid::regclass) FROM @_relations()
			WHERE relname = 'palisade_marks' AND pg_has_role(relowner, 'USAGE') AND NOT has_table_privilege('public', oid, 'SELECT')
		UNION ALL SELECT 'GRANT USAGE ON SCHEMA @home@ TO PUBLIC' WHERE @_has_own_schema()
		UNION ALL SELECT format('REVOKE CREATE ON SCHEMA @home@ FROM %s', @_grantee(grantee))
			FROM pg_namespace, aclexplode(nspacl) WHERE oid = places[1] AND grantee <> nspowner AND @_has_own_schema()
	LOOP
		EXECUTE item;
	END LOOP;
	PERFORM @_revoke_all(oid::regclass) FROM @_relations() WHERE relname !~ '^palisade_(marks$|count_)';
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_has_own_schema() RETURNS boolean LANGUAGE sql STABLE AS $$
	SELECT '@home@' ~ '^palisade(_[0-9]+)?$' AND NOT EXISTS (
		SELECT FROM pg_class WHERE relnamespace = '@home@'::regnamespace AND NOT relname ^@ 'palisade_')
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_drop_events(front regnamespace) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	item name;
BEGIN
	FOR item IN
		SELECT evtname FROM pg_event_trigger JOIN @_functions() AS f ON f.oid = evtfoid
			WHERE front IS NULL OR (pronamespace = front AND evtname ~ '^palisade_(protect_children$|start |stop |drop )')
	LOOP
		EXECUTE format('DROP EVENT TRIGGER %I', item);
	END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_warn_of_bypasses() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	exposed text;
BEGIN
	SELECT string_agg(DISTINCT tgrelid::regclass::text, ', ') INTO exposed FROM pg_trigger AS t
		WHERE tgfoid IN (SELECT oid FROM @_functions() WHERE proname = 'palisade_require') AND EXISTS (
			SELECT FROM pg_inherits WHERE t.tgrelid IN (inhrelid, inhparent)
				AND NOT EXISTS (SELECT FROM @_triggers() WHERE relation = inhrelid AND is_for_rows));
	IF exposed IS NOT NULL THEN
		RAISE WARNING 'palisade: writes through a parent or a partition can bypass the triggers of %; call palisade_protect', exposed;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION @home@.palisade_uninstall() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	functions oid[] := ARRAY(SELECT oid FROM @_functions());
	drops text[];
	item text;
BEGIN
	IF NOT pg_has_role((SELECT proowner FROM pg_proc WHERE oid = '@_uninstall()'::regprocedure), 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'palisade: only the role that has installed the fence can remove it';
	END IF;
	PERFORM pg_advisory_xact_lock(hashtextextended('palisade_marks', 0));
	PERFORM @_lock_tables(ARRAY(SELECT oid::regclass FROM pg_class WHERE relkind IN ('r', 'p', 'v')
		AND (oid IN (SELECT tgrelid FROM pg_trigger WHERE tgfoid = ANY (functions)) OR oid IN (SELECT oid FROM @_relations()))
		ORDER BY relname ^@ 'palisade_', relispartition), 'ACCESS EXCLUSIVE');
	PERFORM @_drop_events(NULL::regnamespace);
	drops := ARRAY(SELECT format('TRIGGER %I ON %s', tgname, tgrelid::regclass) FROM pg_trigger
			WHERE tgfoid = ANY (functions) AND tgparentid = 0)
		|| ('FUNCTION ' || array_to_string(functions::regprocedure[], ', '))
		|| ARRAY(SELECT CASE relkind WHEN 'v' THEN 'VIEW ' WHEN 'r' THEN 'TABLE ' ELSE 'SEQUENCE ' END || string_agg(oid::regclass::text, ', ')
			FROM @_relations() GROUP BY relkind ORDER BY relkind DESC)
		|| ARRAY(SELECT 'SCHEMA @home@' WHERE @_has_own_schema());
	FOREACH item IN ARRAY drops LOOP
		EXECUTE 'DROP ' || item;
	END LOOP;
END
$$;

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
