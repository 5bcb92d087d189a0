-- The parts of the schema that the database lacks. Only catalogs are read, so this needs no permission.
WITH keys (relation, name, type, columns) AS (VALUES
    ('lock', 'lock_pkey', 'p', 'name, fence'), ('sharer', 'sharer_pkey', 'p', 'name, fence'),
    ('sharer', 'sharer_token_key', 'u', 'token'), ('waiter', 'waiter_pkey', 'p', 'name, ticket, token'),
    ('waiter', 'waiter_token_key', 'u', 'token'), ('client', 'client_pkey', 'p', 'id'),
    ('shortcut', 'shortcut_pkey', 'p', 'name, of_waiters, since'), ('boot', 'boot_pkey', 'p', 'one'),
    ('used', 'used_pkey', 'p', 'one'), ('tidying', 'tidying_pkey', 'p', 'one'))
SELECT CASE WHEN c.oid IS NULL THEN 'table' ELSE 'index' END AS kind, CASE WHEN c.oid IS NULL THEN k.relation ELSE k.name END AS name,
    k.relation, k.type, k.columns
FROM keys k LEFT JOIN pg_catalog.pg_class c ON c.relname = k.relation::name AND c.relnamespace = pg_catalog.to_regnamespace('fencelock')
WHERE (c.oid IS NOT NULL OR k.type = 'p')
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = c.oid AND contype::text = k.type)
UNION ALL
SELECT 'function', f, NULL, NULL, NULL FROM pg_catalog.unnest('{@functions}'::text[]) f
WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_proc WHERE proname = f::name AND pronamespace = pg_catalog.to_regnamespace('fencelock'))
