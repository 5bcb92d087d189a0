-- Moments are microseconds since 1970 on the server's clock, and lengths of time are ms.
-- missing.sql lists the tables and their keys again.
-- Names compare as bytes, so that no new C library breaks an index. No vacuum truncates a table, as that would lock it.

-- A lock has one row. The fence is part of the key for two reasons. The row's newest version is found first, however many dead
-- ones a long transaction keeps. And a writer locks the key in check(), so no new fence is issued until its transaction ends.
CREATE TABLE IF NOT EXISTS fencelock.lock (
    name text COLLATE "C" NOT NULL,
    fence bigint NOT NULL,                  -- The fence of the last grant.
    token text COLLATE "C",                 -- The owner token of an exclusive holder.
    until bigint NOT NULL DEFAULT 0,
    ttl bigint NOT NULL DEFAULT 0,
    label text NOT NULL DEFAULT '',
    waiting integer NOT NULL DEFAULT 0,     -- The number of waiters.
    head bigint NOT NULL DEFAULT 0,         -- No waiter has a smaller ticket.
    last bigint NOT NULL DEFAULT 0,         -- The last ticket.
    sharing integer NOT NULL DEFAULT 0,     -- The number of sharers: readers, or owners of slots.
    low bigint NOT NULL DEFAULT 0,          -- No sharer has a smaller fence.
    reading boolean NOT NULL DEFAULT false, -- The sharers are readers.
    forced bigint NOT NULL DEFAULT 0,       -- The fence at the last forced release.
    confirmed bigint NOT NULL DEFAULT 0,    -- The end of the last pause in which the holder renewed or reclaimed.
    PRIMARY KEY (name, fence)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, vacuum_truncate = off);

CREATE TABLE IF NOT EXISTS fencelock.sharer (
    name text COLLATE "C" NOT NULL,
    fence bigint NOT NULL,
    token text COLLATE "C" NOT NULL UNIQUE,
    slot integer NOT NULL,
    until bigint NOT NULL,                  -- 0: the lease has ended, and its row stays for a writer or for the pause.
    ttl bigint NOT NULL,
    label text NOT NULL,
    confirmed bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (name, fence)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, vacuum_truncate = off);

CREATE TABLE IF NOT EXISTS fencelock.waiter (
    name text COLLATE "C" NOT NULL,
    ticket bigint NOT NULL,                 -- The last ticket + 1, or the moment of joining if that is greater.
    token text COLLATE "C" NOT NULL UNIQUE,
    ttl bigint NOT NULL,
    client text COLLATE "C" NOT NULL,
    label text NOT NULL,
    PRIMARY KEY (name, ticket, token)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, vacuum_truncate = off);

-- Each connection that has waiters is a client.
CREATE TABLE IF NOT EXISTS fencelock.client (
    id text COLLATE "C" PRIMARY KEY,
    heard bigint NOT NULL,                  -- The heartbeat deadline of the client's waiters.
    push boolean NOT NULL,                  -- The client listens, and its session has the advisory lock of its id.
    pid integer NOT NULL
) WITH (fillfactor = 50, vacuum_truncate = off);

-- Each sharer (or waiter) of a lock has a fence (or ticket) that is in `earlier`, or is `since` or greater. A row stays valid
-- until a lease or a waiter returns with an older number, and it is always safe to delete one. See shortcuts.sql.
CREATE UNLOGGED TABLE IF NOT EXISTS fencelock.shortcut (
    name text COLLATE "C" NOT NULL,
    of_waiters boolean NOT NULL,
    since bigint NOT NULL,
    earlier bigint[] NOT NULL,
    PRIMARY KEY (name, of_waiters, since)
) WITH (vacuum_truncate = off);

-- The next three tables have one row each, which use() makes: a dump of the schema alone has none.

-- Only a crash and a fail-over empty an unlogged table.
CREATE UNLOGGED TABLE IF NOT EXISTS fencelock.boot (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    opens bigint NOT NULL,                  -- The end of the pause: no lock is granted before.
    marked bigint NOT NULL,                 -- A copy of used.until.
    longest bigint NOT NULL,                -- A copy of used.longest.
    brief bigint NOT NULL                   -- The commit of a lease with a longer TTL waits for the disk.
) WITH (fillfactor = 10, vacuum_truncate = off);

-- This row is on disk before any lease that relies on it is granted or renewed.
CREATE TABLE IF NOT EXISTS fencelock.used (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    until bigint NOT NULL,                  -- No lease is granted or renewed later.
    longest bigint NOT NULL,                -- The longest TTL so far, up to 30 s.
    timeline text NOT NULL                  -- A replica that takes over begins another timeline.
) WITH (fillfactor = 10, vacuum_truncate = off);

CREATE TABLE IF NOT EXISTS fencelock.tidying (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    due bigint NOT NULL,
    after text COLLATE "C" NOT NULL,        -- The name after which tidy() continues.
    floor bigint NOT NULL                   -- No deleted lock had a higher fence.
) WITH (fillfactor = 10, vacuum_truncate = off);

-- A subscriber stops at the first row of a table that it lacks. Only an operator can know that the subscribers are prepared, so
-- a client's installation is undone. The check follows the creation, as an event trigger may publish a table, too.
IF EXISTS (SELECT FROM jsonb_to_recordset(missing) m (kind text) WHERE kind = 'table') THEN
    publication := (SELECT min(pubname::text) FROM pg_catalog.pg_publication_tables, jsonb_to_recordset(missing) m (kind text, name text)
        WHERE schemaname = 'fencelock' AND tablename = m.name AND kind = 'table');
END IF;
IF publication IS NOT NULL THEN
    call := concat('the publication ', publication, ' includes new tables of fencelock, and a subscriber that lacks them stops');
    IF current_setting('fencelock.installer', true) = 'client' THEN RAISE USING MESSAGE = call, ERRCODE = 'FL005'; END IF;
    RAISE WARNING USING MESSAGE = call;
END IF;
