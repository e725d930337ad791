-- ## The trigger functions of protected tables

-- The trigger function of palisade_fence. Its first argument is the rule: the cluster ID, the locks and the roles as JSON. The others
-- are the key of the rule and its roles, with which the two usual cases need no further call. Triggers of version 3 lack them.
--
-- A setting of its own would cost more than the rest of a call. So it has the writer's search path. A foreign key fires it with the
-- rights of the table's owner, so it must qualify each name and operator.
CREATE OR REPLACE FUNCTION @home@.palisade_guard() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    -- With our schema in the key, a check against other marks doesn't count.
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
            -- This is palisade_hold_mark, with what palisade_prepare_shortcut has parsed.
            numbers := pg_catalog.current_setting('palisade.numbers')::bigint[];
            EXIT shortcut WHEN NOT (pg_catalog.texteq(pg_catalog.current_setting('transaction_isolation'), 'read committed')
                AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[4]::int, numbers[5]::int)
                AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[6]::int, numbers[7]::int)
                AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[3]));
            SELECT mark INTO known FROM @home@.palisade_marks
                WHERE cluster OPERATOR(pg_catalog.=) pg_catalog.current_setting('palisade.cluster')
                    AND lock OPERATOR(pg_catalog.=) pg_catalog.current_setting('palisade.lock')
                    AND slot OPERATOR(pg_catalog.=) numbers[1];
            EXIT shortcut WHEN (pg_catalog.int8eq(known, numbers[2]) AND pg_catalog.int8ge(
                pg_catalog.pg_sequence_last_value(@home@.palisade_sharers('by_token', numbers[3])), known)) IS NOT TRUE;
        ELSE
            -- This is palisade_is_exempt, without a query and without a right on our schema.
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
        -- This is palisade_count, for a connection that has called it before. A nested statement may be a cascade without rows.
        counter := pg_catalog.to_regclass(pg_catalog.current_setting(pg_catalog.concat('palisade.counter_', pg_catalog.btrim(TG_ARGV[1], '/-'))));
        passed := pg_catalog.set_config('palisade.passed', pg_catalog.textcat(passed, key), @home@.palisade_count_one(counter));
        RETURN NEW;
    END IF;
    passed := @home@.palisade_check_write(TG_RELID, TG_TABLE_NAME, TG_LEVEL, TG_OP, TG_ARGV[0]);
    RETURN coalesce(NEW, OLD);
END
$$;

-- Returns what stands for a rule in palisade.passed. The condition of the row triggers also looks for it there.
CREATE OR REPLACE FUNCTION @home@.palisade_rule_key(rule text) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT concat('/', hashtextextended(rule, 0), '/') $$;

-- The full check of palisade_guard. Returns the rules that the transaction has passed.
CREATE OR REPLACE FUNCTION @home@.palisade_check_write(target oid, name name, level text, operation text, rule text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key text := '/@home@' || @home@.palisade_rule_key(rule) || current_setting('role') || '/';
    passed text := coalesce(current_setting('palisade.passed', true), '');
BEGIN
    IF strpos(passed, key) > 0 THEN
        RETURN passed;
    ELSIF strpos(rule, '"cluster": "7e577e577e577e57') > 0 AND rule::jsonb->'reports' IS NULL THEN
        RETURN set_config('palisade.passed', passed || @home@.palisade_check_test_write(target, name, level, operation, rule::jsonb), true);
    ELSIF @home@.palisade_token_for(rule::jsonb) IS NULL THEN
        IF level = 'STATEMENT' AND @home@.palisade_may_be_cascade(target, operation) THEN
            RETURN passed;
        END IF;
        PERFORM @home@.palisade_check_rule(name::text, rule::jsonb);
    ELSIF current_setting('palisade.hold') = '' THEN
        PERFORM @home@.palisade_note_accepted(rule::jsonb, key);
    ELSIF (strpos(current_setting('palisade.tried', true), key) > 0) IS NOT TRUE THEN
        PERFORM @home@.palisade_prepare_shortcut(rule::jsonb, key);
    END IF;
    RETURN set_config('palisade.passed', passed || key, true);
END
$$;

-- Notes for the session that a rule accepts the one hold of this transaction. A later transaction that has checked the same hold then
-- passes at once. The list keeps only its newest entries.
CREATE OR REPLACE FUNCTION @home@.palisade_note_accepted(rule jsonb, rule_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM set_config('palisade.accepted',
            left(concat(rule_key, shared, ';@home@;', current_setting('palisade.accepted', true)), 2000), false)
        FROM current_setting('palisade.shared', true) AS shared, @home@.palisade_holds(shared)
        WHERE strpos(shared, ',') = 0 AND split_part(shared, ':', 5) = '@home@'
            AND cluster = rule->>'cluster' AND @home@.palisade_covers(rule->'locks', lock);
END
$$;

-- The token of a connection never changes, so the session can keep it in parsed form, with the keys of the rules that accept it.
-- That needs a single hold, whose transactions need no idle timeout.
CREATE OR REPLACE FUNCTION @home@.palisade_prepare_shortcut(rule jsonb, rule_key text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('palisade.tried', concat(current_setting('palisade.tried', true), rule_key), false);
    PERFORM set_config('palisade.cluster', cluster, false), set_config('palisade.lock', lock, false),
            set_config('palisade.numbers',
                ARRAY[slot, token, key, key >> 31, token >> 31, key & 2147483647, token & 2147483647]::text, false),
            set_config('palisade.short', concat(current_setting('palisade.short', true), rule_key), false)
        FROM set_config('palisade.hold', NULL, true) AS holds, @home@.palisade_holds(holds), @home@.palisade_key(cluster, lock, slot) AS key
        WHERE strpos(holds, ',') = 0 AND cluster = rule->>'cluster' AND @home@.palisade_covers(rule->'locks', lock)
            AND has_table_privilege('public', '@home@.palisade_marks', 'SELECT')
            AND has_sequence_privilege('public', @home@.palisade_sharers('by_token', key), 'SELECT')
            AND (@home@.palisade_may_end_session(current_user) OR NOT @home@.palisade_has_rivals(lock));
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
                AND other.tgname ^@ 'palisade_' AND other.tgtype & 1 = 0 AND (relkind = 'p' OR NOT relhassubclass));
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
    -- A role that no longer exists may have been renamed, so then nobody is exempt. But a server for tests may never have had it.
    -- The current user doesn't count, because a foreign key changes rows as the owner of their table.
    RETURN rule->'roles' <> '[]' AND NOT EXISTS (
        SELECT FROM jsonb_array_elements_text(rule->'roles') AS named, CAST(to_regrole(quote_ident(named)) AS oid) AS job
            WHERE CASE WHEN job IS NULL THEN NOT @home@.palisade_is_test_database(rule->>'cluster')
                ELSE @home@.palisade_is_member(session_user, job) OR @home@.palisade_is_member(@home@.palisade_caller(), job) END);
END
$$;

-- Fails unless a rule lets this transaction write. A rule that only reports counts the write instead.
CREATE OR REPLACE FUNCTION @home@.palisade_check_rule(target text, rule jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lost text;
BEGIN
    IF @home@.palisade_token_for(rule) IS NOT NULL OR @home@.palisade_is_exempt(rule) THEN
        RETURN;
    ELSIF rule->'reports' IS NOT NULL THEN
        PERFORM @home@.palisade_count(target, rule);
        RETURN;
    END IF;
    lost := (SELECT min(named) FROM jsonb_array_elements_text(rule->'roles') AS named WHERE to_regrole(quote_ident(named)) IS NULL);
    IF lost IS NOT NULL AND NOT @home@.palisade_is_private(rule->>'cluster') THEN
        RAISE EXCEPTION 'palisade: writing to % requires the lock % from all roles, because the role % of its rule does not exist; %',
            target, array_to_string(@home@.palisade_texts(rule->'locks'), ' or '), quote_ident(lost),
            'create that role, or run `palisade fence protect` with its new name' USING ERRCODE = 'PF428';
    END IF;
    PERFORM @home@.palisade_refuse(target, rule->>'cluster', @home@.palisade_texts(rule->'locks'));
END
$$;

-- The trigger function of palisade_protect. Its arguments are the cluster ID and the locks, of which one is enough.
CREATE OR REPLACE FUNCTION @home@.palisade_require() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key text := concat('/@home@/', hash_array_extended(TG_ARGV, 0), '/');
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
