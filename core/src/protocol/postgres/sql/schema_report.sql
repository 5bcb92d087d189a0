-- The state of the schema, as lines of `name:value`. This works in each version of the schema, and locks no row.
WITH lockers AS MATERIALIZED (
    -- The transactions that may have locked a row of a lease. age() counts from its first call, which is here.
    SELECT virtualtransaction FROM pg_catalog.pg_locks
    WHERE relation = 'fencelock.lock'::regclass AND mode = 'RowShareLock' AND age('3'::xid) IS NOT NULL
        AND database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())
), lasting AS MATERIALIZED (
    -- A client's call locks such rows too, but only briefly, so keep the lockers that last 50 ms.
    SELECT l.pid, l.transactionid
    FROM (SELECT pg_sleep(0.05) WHERE EXISTS (SELECT FROM lockers)) waited,
        LATERAL (SELECT * FROM pg_catalog.pg_lock_status() WHERE waited IS NOT NULL OFFSET 0) l
    WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.virtualtransaction IN (TABLE lockers)
), ended AS (
    -- Leases that have ended, and whose row was locked since its last change. The tables are read only if needed.
    -- The arrays hide the tables' size from the planner, which would otherwise have this statement compiled.
    SELECT e.* FROM (
        SELECT array_agg(name), array_agg(xmax), array_agg(tableoid) FROM (
            SELECT name, xmin, xmax, tableoid FROM fencelock.lock WHERE token IS NULL OR until <= (SELECT fencelock.clock())
            UNION ALL
            SELECT name, xmin, xmax, tableoid FROM fencelock.sharer WHERE until <= (SELECT fencelock.clock())
        ) r WHERE xmax <> '0' AND xmax <> xmin AND EXISTS (SELECT FROM lasting)
    ) a (names, lockers, tables), unnest(names, lockers, tables) e (name, xmax, tableoid)
), kept AS (
    -- xmax names the locker, or a group of lockers. SQL does not show which, so both are tried.
    SELECT e.name, x.xid FROM ended e, pg_catalog.pg_current_snapshot() snapshot, LATERAL (
        SELECT e.xmax AS xid
        UNION ALL
        SELECT m.xid FROM pg_catalog.pg_get_multixact_members(CASE WHEN mxid_age(e.xmax) BETWEEN 1
            AND (SELECT mxid_age(relminmxid) FROM pg_catalog.pg_class WHERE oid = e.tableoid) THEN e.xmax END) m
    ) x, LATERAL (
        SELECT pg_snapshot_xmin(snapshot)::text::bigint + age(pg_snapshot_xmin(snapshot)::xid) - age(x.xid) AS number
    ) wide
    WHERE CASE WHEN age(x.xid) BETWEEN 1 AND age(pg_snapshot_xmin(snapshot)::xid)
        THEN pg_xact_status(wide.number::text::xid8) = 'in progress' END
), named AS (
    -- pg_locks does not list a savepoint that was released. Its transaction is known if there is only one.
    SELECT DISTINCT k.name, l.pid, p.gid FROM kept k
    LEFT JOIN lasting l ON l.transactionid = k.xid OR (SELECT count(*) FROM lasting) = 1
    LEFT JOIN pg_catalog.pg_prepared_xacts p ON p.transaction = l.transactionid
    ORDER BY k.name LIMIT 1000
)
SELECT concat_ws(chr(10),
    'pause_ms:' || (SELECT greatest(0, opens - fencelock.clock()) / 1000 FROM fencelock.boot WHERE one),
    -- The pause that use() will begin.
    'coming_pause_ms:' || (SELECT longest FROM fencelock.used WHERE one AND NOT EXISTS (SELECT FROM fencelock.boot)
        AND (timeline <> fencelock.timeline() OR until + 60000000 >= fencelock.clock()) LIMIT 1),
    'longest_ms:' || (SELECT max(longest) FROM fencelock.used),
    -- The replacements undo `escaped` of statements.rs in the JSON text.
    'kept:' || replace(replace(replace((SELECT jsonb_agg(named)::text FROM named),
        E'\\\\', E'\\u005c'), E'\\u00010', E'\\u0000'), E'\\u00011', E'\\u0001'),
    'may_lock:' || ((SELECT bool_and(has_table_privilege(oid, p)) FROM pg_catalog.pg_class, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p
            WHERE relnamespace = 'fencelock'::regnamespace AND relname IN ('lock', 'sharer', 'waiter', 'client', 'shortcut'))
        AND (SELECT bool_and(has_function_privilege(oid, 'EXECUTE')) FROM pg_catalog.pg_proc
            WHERE pronamespace = 'fencelock'::regnamespace AND proname IN ('acquire', 'poll', 'release', 'cancel', 'extend', 'use'))))
