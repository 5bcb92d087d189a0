-- The schema of fencelock, version 3. It is one statement, which may run again and beside clients: it installs or
-- migrates the schema, and leaves one alone that is as new.
DO $install$
DECLARE call text; kept oid[];
BEGIN
PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('fencelock', 7410));
IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'fencelock') THEN
    CREATE SCHEMA fencelock;
ELSIF EXISTS (SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
        WHERE n.nspname = 'fencelock' AND p.proname = 'version') THEN
    IF (fencelock.version()).version >= 3 THEN RETURN; END IF;
END IF;

-- The functions whose permissions stay as they are. The migration to version 2 added waiters() without any.
kept := ARRAY(SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = 'fencelock'::regnamespace AND proname <> 'waiters');

-- Clients that were made for `oldest` or a later version can use this schema.
CREATE OR REPLACE FUNCTION fencelock.version(OUT version integer, OUT oldest integer) LANGUAGE sql AS 'SELECT 3, 1';

--@parts

-- A replica that misses the first use() still has to see that it is on another timeline.
INSERT INTO fencelock.used VALUES (true, 0, 0, fencelock.timeline()) ON CONFLICT DO NOTHING;

-- The tables are small but full of dead rows, so the planner's estimates mislead it. These settings fix the plans.
FOREACH call IN ARRAY ARRAY['acquire', 'release', 'check'] LOOP
    EXECUTE format('ALTER FUNCTION fencelock.%I SET enable_seqscan = off SET plan_cache_mode = force_generic_plan', call);
END LOOP;
FOREACH call IN ARRAY ARRAY['contend', 'poll', 'hand_on', 'cancel', 'extend', 'reclaim', 'force_release', 'use', 'inspect', 'names',
    'waiters', 'tidy', 'done']
LOOP
    EXECUTE format('ALTER FUNCTION fencelock.%I SET enable_seqscan = off SET plan_cache_mode = force_generic_plan '
        'SET enable_bitmapscan = off SET jit = off', call);
END LOOP;

-- A new function is granted to the roles that may call version(), as every client does. One that runs with its owner's
-- permissions is granted to those that may call check().
FOR call IN
    SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s', f.oid::regprocedure,
        CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
    FROM pg_catalog.pg_proc f, pg_catalog.pg_proc model,
        pg_catalog.aclexplode(coalesce(model.proacl, pg_catalog.acldefault('f', model.proowner))) a
    WHERE f.pronamespace = 'fencelock'::regnamespace AND f.oid <> ALL (kept) AND model.pronamespace = f.pronamespace
        AND model.oid = ANY (kept) AND model.proname = CASE WHEN f.prosecdef THEN 'check' ELSE 'version' END
LOOP
    EXECUTE call;
END LOOP;
END $install$;
