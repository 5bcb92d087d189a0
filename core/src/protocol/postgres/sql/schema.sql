-- The schema of fencelock, version 7. It is one statement, which may run again and beside clients: it installs, migrates
-- or repairs the schema, and leaves one alone that is complete or newer.
-- The text is ASCII, and has nothing that a driver or a migration tool takes for a placeholder.
DO $install$
DECLARE
    namespace oid; is_new boolean; installed integer := 0; missing jsonb; lost text[] := '{}'; owner regrole;
    kept_tables oid[]; kept_functions oid[]; call text; part record; patience text; publication text;
BEGIN
PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('fencelock', 7410));
namespace := (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = 'fencelock');
is_new := namespace IS NULL;
IF EXISTS (SELECT FROM pg_catalog.pg_proc WHERE pronamespace = namespace AND proname = 'version') THEN
    installed := (fencelock.version()).version;
END IF;
IF installed > 7 THEN RETURN; END IF;
missing := (SELECT jsonb_agg(m) FROM (
--@missing
) m);
IF installed = 7 AND missing IS NULL THEN RETURN; END IF;

-- The parts whose permissions stay as they are. The migration to version 2 added waiters() without any.
kept_tables := ARRAY(SELECT oid FROM pg_catalog.pg_class WHERE relnamespace = namespace AND relkind = 'r');
kept_functions := ARRAY(SELECT oid FROM pg_catalog.pg_proc WHERE pronamespace = namespace AND (proname <> 'waiters' OR installed <> 2));
IF kept_tables || kept_functions <> '{}' THEN
    lost := ARRAY(SELECT name FROM jsonb_to_recordset(missing) m (kind text, name text) WHERE kind = 'table');
END IF;

owner := (SELECT proowner FROM pg_catalog.pg_proc WHERE oid = ANY (kept_functions) ORDER BY proname <> 'version' LIMIT 1);
IF NOT pg_catalog.pg_has_role(owner, 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = concat('only the role ', owner, ' can migrate or repair the schema fencelock'),
        HINT = 'Run this as that role, as one of its members, or as a superuser.';
END IF;
-- A new schema's owner is the role that gives the installer its right to create. So a login that is one of several members
-- of that role, or is soon dropped, does not own the schema alone.
owner := coalesce(owner::oid, (
    SELECT a.grantee FROM (
        SELECT nspowner, coalesce(nspacl, pg_catalog.acldefault('n', nspowner)) FROM pg_catalog.pg_namespace WHERE oid = namespace
        UNION ALL
        SELECT datdba, coalesce(datacl, pg_catalog.acldefault('d', datdba)) FROM pg_catalog.pg_database
        WHERE datname = current_database() AND is_new AND current_setting('is_superuser') = 'off'
    ) place (role, acl), pg_catalog.aclexplode(place.acl) a
    WHERE a.privilege_type = 'CREATE' AND a.grantee <> 0 AND pg_catalog.pg_has_role(a.grantee, 'USAGE')
    ORDER BY a.grantee <> place.role, a.grantee LIMIT 1), quote_ident(current_user)::regrole::oid);
IF is_new THEN CREATE SCHEMA fencelock; END IF;

-- Clients that were made for `oldest` or a later version can use this schema.
CREATE OR REPLACE FUNCTION fencelock.version(OUT version integer, OUT oldest integer) LANGUAGE sql AS 'SELECT 7, 1';

--@parts

-- The tables are small but full of dead rows, so the planner's estimates mislead it. These settings fix the plans.
-- acquire() and release() rely on those of the client's session, as their own would add a twentieth to the cost of a pair.
ALTER FUNCTION fencelock.check SET enable_seqscan = off SET plan_cache_mode = force_generic_plan;
FOREACH call IN ARRAY ARRAY['contend', 'poll', 'hand_on', 'cancel', 'extend', 'reclaim', 'force_release', 'use', 'inspect', 'names',
    'waiters', 'tidy', 'done', 'adopt', 'acquire_set', 'release_set']
LOOP
    EXECUTE concat('ALTER FUNCTION fencelock.', call, ' SET enable_seqscan = off SET plan_cache_mode = force_generic_plan ',
        'SET enable_bitmapscan = off SET jit = off');
END LOOP;
END $install$;
