-- ## The trigger functions of protected tables

-- The trigger function of palisade_fence. Its argument is the rule: the cluster ID, the locks and the roles as JSON.
-- A setting of its own would cost more than the rest of a call. So it has the writer's rights and search path, and qualifies its names.
CREATE OR REPLACE FUNCTION @home@.palisade_guard() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    -- The condition of the row triggers also looks for this key in palisade.passed.
    key pg_catalog.text := pg_catalog.concat('/', pg_catalog.hashtextextended(TG_ARGV[0], 0), '/', pg_catalog.current_setting('role'), '/');
    passed pg_catalog.text := pg_catalog.current_setting('palisade.passed', true);
    rule pg_catalog.jsonb;
    job pg_catalog.oid;
    is_exempt boolean;
BEGIN
    IF pg_catalog.strpos(passed, key) > 0 THEN
        RETURN coalesce(NEW, OLD);
    END IF;
    rule := TG_ARGV[0];
    -- This is palisade_is_exempt without a query, and without a right on our schema.
    IF pg_catalog.set_config('palisade.hold', NULL, true) = '' THEN
        FOR place IN 1..pg_catalog.jsonb_array_length(rule->'roles') LOOP
            job := pg_catalog.to_regrole(pg_catalog.quote_ident(rule->'roles'->>(place - 1)));
            is_exempt := pg_catalog.pg_get_userbyid(job) <> session_user
                AND pg_catalog.pg_has_role(session_user, job, 'USAGE') = pg_catalog.pg_has_role(session_user, 0, 'USAGE');
            IF pg_catalog.current_setting('role') <> 'none' THEN
                is_exempt := is_exempt AND NOT pg_catalog.pg_has_role(pg_catalog.current_setting('role'), job, 'USAGE');
            END IF;
            EXIT WHEN is_exempt IS NOT TRUE;
        END LOOP;
    END IF;
    IF is_exempt IS NOT TRUE THEN
        IF @home@.palisade_token_for(rule) IS NULL THEN
            IF TG_LEVEL = 'STATEMENT' AND @home@.palisade_may_be_cascade(TG_RELID, TG_OP) THEN
                RETURN NULL;
            END IF;
            PERFORM @home@.palisade_check_rule(TG_TABLE_NAME::pg_catalog.text, rule);
        END IF;
    END IF;
    passed := pg_catalog.set_config('palisade.passed', pg_catalog.concat(passed, key), true);
    RETURN coalesce(NEW, OLD);
END
$$;

-- A foreign key runs its statement even if no row refers to the changed one. Then only the row trigger may refuse.
CREATE OR REPLACE FUNCTION @home@.palisade_may_be_cascade(target oid, operation text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN operation IN ('UPDATE', 'DELETE') AND pg_trigger_depth() > 1 AND EXISTS (
        SELECT FROM pg_trigger AS for_rows JOIN pg_trigger AS other USING (tgrelid, tgfoid, tgargs)
            JOIN pg_class AS c ON c.oid = tgrelid
            WHERE tgrelid = target AND for_rows.tgtype & 1 = 1 AND for_rows.tgenabled = other.tgenabled
                AND other.tgname IN ('palisade_guard', 'palisade_statements') AND (relkind = 'p' OR NOT relhassubclass));
END
$$;

-- Returns whether a rule lets this session write without a token.
CREATE OR REPLACE FUNCTION @home@.palisade_is_exempt(rule jsonb) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- The publisher has checked the writes that logical replication applies. Its workers have no client that sends them queries.
    IF current_setting('session_replication_role') = 'replica' AND current_query() IS NULL THEN
        RETURN true;
    END IF;
    -- A role that no longer exists may have been renamed, so then nobody is exempt. The current user doesn't count, because a
    -- foreign key changes rows as the owner of their table.
    RETURN rule->'roles' <> '[]' AND NOT EXISTS (
        SELECT FROM jsonb_array_elements_text(rule->'roles') AS named, CAST(to_regrole(quote_ident(named)) AS oid) AS job
            WHERE job IS NULL OR @home@.palisade_is_member(session_user, job) OR @home@.palisade_is_member(@home@.palisade_caller(), job));
END
$$;

-- Fails unless a rule lets this transaction write.
CREATE OR REPLACE FUNCTION @home@.palisade_check_rule(target text, rule jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF @home@.palisade_token_for(rule) IS NULL AND @home@.palisade_is_exempt(rule) IS NOT TRUE THEN
        PERFORM @home@.palisade_refuse(target, rule->>'cluster', @home@.palisade_texts(rule->'locks'));
    END IF;
END
$$;

-- The trigger function of palisade_protect. Its arguments are the cluster ID and the locks, of which one is enough.
CREATE OR REPLACE FUNCTION @home@.palisade_require() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key text := concat('/', hash_array_extended(TG_ARGV, 0), '/');
    passed text := coalesce(current_setting('palisade.passed', true), '');
BEGIN
    IF strpos(passed, key) = 0 THEN
        IF @home@.palisade_token(TG_ARGV[0], TG_ARGV[1:]) IS NOT NULL THEN
            passed := set_config('palisade.passed', passed || key, true);
        ELSIF TG_LEVEL = 'ROW' OR NOT @home@.palisade_may_be_cascade(TG_RELID, TG_OP) THEN
            PERFORM @home@.palisade_refuse(TG_TABLE_NAME::text, TG_ARGV[0], TG_ARGV[1:]);
        END IF;
    END IF;
    -- If a row trigger returns NULL, PostgreSQL skips the row without an error.
    RETURN coalesce(NEW, OLD);
END
$$;

-- Like palisade_require, but it also stores the token in each row that is written, in the column fencing_token (bigint). It rejects
-- a token that is lower than that of the row. So even if the high-water marks are lost, existing rows are protected.
--
--     CREATE TRIGGER stamped BEFORE INSERT OR UPDATE OR DELETE ON orders
--         FOR EACH ROW EXECUTE FUNCTION palisade_stamp('<cluster ID>', 'orders/shard-7');
CREATE OR REPLACE FUNCTION @home@.palisade_stamp() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    known bigint := @home@.palisade_token(TG_ARGV[0], TG_ARGV[1:]);
BEGIN
    IF known IS NULL THEN
        PERFORM @home@.palisade_refuse(TG_TABLE_NAME::text, TG_ARGV[0], TG_ARGV[1:]);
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
$$ SELECT @home@.palisade_token_for(pg_catalog.jsonb_build_object('cluster', of_cluster, 'locks', locks)) $$;
