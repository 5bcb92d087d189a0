-- The server's settings and state, as lines of `name:value`. This needs no permission, and no schema.
SELECT concat_ws(chr(10),
    'fsync:' || current_setting('fsync'),
    'autovacuum:' || current_setting('autovacuum'),
    'max_connections:' || current_setting('max_connections'),
    'connections:' || (SELECT sum(numbackends) FROM pg_catalog.pg_stat_database),
    'notify_queue_percent:' || floor(pg_catalog.pg_notification_queue_usage() * 100),
    'published:' || (EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables)
        OR EXISTS (SELECT FROM pg_catalog.pg_publication_tables WHERE schemaname = 'fencelock')
        -- This finds a published schema without tables. PostgreSQL 14 lacks the catalog.
        OR EXISTS (SELECT FROM pg_catalog.pg_depend WHERE classid = to_regclass('pg_catalog.pg_publication_namespace')
            AND refobjid = to_regnamespace('fencelock'))),
    'may_install:' || coalesce(has_schema_privilege(to_regnamespace('fencelock'), 'CREATE'),
        has_database_privilege(current_database(), 'CREATE')),
    'owner:' || (SELECT proowner::regrole::text FROM pg_catalog.pg_proc
        WHERE pronamespace = to_regnamespace('fencelock') ORDER BY proname <> 'version' LIMIT 1),
    'client_schema_version:@version',
    'missing:' || @missing,
    -- The oldest transactions that prevent the removal of dead rows; a writing one does so in every database. The server hides
    -- when another role's transaction began, but not how many transactions have begun since.
    'transactions:' || (SELECT jsonb_agg(t)::text FROM (
        SELECT a.pid, NULL AS gid, a.usename AS role, l.virtualxid AS id, date_part('epoch', now() - a.xact_start)::bigint AS seconds,
            greatest(age(a.backend_xid), age(a.backend_xmin)) AS later
        FROM pg_catalog.pg_stat_activity a
        JOIN pg_catalog.pg_locks l ON l.pid = a.pid AND l.virtualxid = l.virtualtransaction
        WHERE a.pid <> pg_backend_pid() AND a.usename IS NOT NULL AND (a.backend_xid IS NOT NULL
            OR a.datname = current_database() AND (a.backend_xmin IS NOT NULL OR a.xact_start IS NOT NULL))
        UNION ALL
        SELECT NULL, gid, owner, transaction::text, date_part('epoch', now() - prepared)::bigint, age(transaction)
        FROM pg_catalog.pg_prepared_xacts
        ORDER BY later DESC NULLS LAST, seconds DESC NULLS LAST LIMIT 1000) t),
    'server_time_usec:' || (date_part('epoch', clock_timestamp()) * 1000000)::bigint)
