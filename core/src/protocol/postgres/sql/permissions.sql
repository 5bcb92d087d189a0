-- Gives the new tables and functions to the owner of the existing ones. If that is not allowed, the installer keeps them.
BEGIN
    IF is_new THEN EXECUTE concat('ALTER SCHEMA fencelock OWNER TO ', owner); END IF;
    FOR call IN
        SELECT concat('ALTER TABLE ', oid::regclass, ' OWNER TO ', owner) FROM pg_catalog.pg_class
        WHERE relnamespace = 'fencelock'::regnamespace AND relkind = 'r' AND oid <> ALL (kept_tables)
        UNION ALL
        SELECT concat('ALTER FUNCTION ', oid::regprocedure, ' OWNER TO ', owner) FROM pg_catalog.pg_proc
        WHERE pronamespace = 'fencelock'::regnamespace AND oid <> ALL (kept_functions)
    LOOP
        EXECUTE call;
    END LOOP;
EXCEPTION WHEN insufficient_privilege THEN NULL;
END;

-- A new table gets the grants of `lock`, and a new function those of version(), which every client calls. A function that
-- runs with its owner's permissions gets those of check(). If these are new too, the next in the list serves.
FOR part IN
    SELECT concat('TABLE ', t.oid::regclass) AS name, model.acl FROM pg_catalog.pg_class t, (
        SELECT coalesce(relacl, pg_catalog.acldefault('r', relowner)) AS acl FROM pg_catalog.pg_class WHERE oid = ANY (kept_tables)
        ORDER BY array_position('{lock,sharer,waiter,client}', relname::text), relname LIMIT 1) model
    WHERE t.relnamespace = 'fencelock'::regnamespace AND t.relkind = 'r' AND t.oid <> ALL (kept_tables)
    UNION ALL
    SELECT concat('FUNCTION ', f.oid::regprocedure), model.acl FROM pg_catalog.pg_proc f, LATERAL (
        SELECT coalesce(proacl, pg_catalog.acldefault('f', proowner)) AS acl FROM pg_catalog.pg_proc WHERE oid = ANY (kept_functions)
        ORDER BY NOT (f.prosecdef AND proname = 'check'), array_position('{version,acquire,release}', proname::text), proname
        LIMIT 1) model
    WHERE f.pronamespace = 'fencelock'::regnamespace AND f.oid <> ALL (kept_functions)
LOOP
    EXECUTE concat('REVOKE ALL ON ', part.name, ' FROM PUBLIC');
    FOR call IN
        SELECT concat('GRANT ', privilege_type, ' ON ', part.name, ' TO ', CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
        FROM pg_catalog.aclexplode(nullif(part.acl, '{}'))
    LOOP
        EXECUTE call;
    END LOOP;
END LOOP;
