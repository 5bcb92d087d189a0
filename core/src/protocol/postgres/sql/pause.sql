-- Commits don't wait for the disk, so a crash or a fail-over may lose the last grants. Then the server pauses: it grants
-- nothing for the longest TTL, and holders reclaim their leases.

-- Returns the current time. The planner inlines this. now() would be the start of the transaction, before any wait for a row.
CREATE OR REPLACE FUNCTION fencelock.clock() RETURNS bigint LANGUAGE sql AS $$
    SELECT (pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) * 1000000)::bigint
$$;

-- Returns the pause that a lease of this TTL needs. Only a job's done marker lasts more than a day, and it excludes nobody.
CREATE OR REPLACE FUNCTION fencelock.pause_for(ttl bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN ttl > 86400000 THEN 0 ELSE least(ttl, 30000) END
$$;

-- Returns the server's timeline. Aurora has none, and keeps unlogged tables, so its crashes can't be detected: there, every
-- lease waits for the disk.
CREATE OR REPLACE FUNCTION fencelock.timeline() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    IF to_regproc('aurora_version') IS NOT NULL THEN RETURN 'aurora'; END IF;
    RETURN left(pg_walfile_name(pg_current_wal_insert_lsn()), 8);
END $$;

-- Begins a call. Settings last for the transaction only, so that they work behind a pooler.
CREATE OR REPLACE FUNCTION fencelock.enter(patience text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- With an older snapshot, two rows would be made for one lock.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'fencelock needs READ COMMITTED' USING ERRCODE = 'FL002';
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true), set_config('lock_timeout', patience, true);
END $$;

-- Makes the commit wait for the disk if a lease of this TTL would outlast the pause.
CREATE OR REPLACE FUNCTION fencelock.keep(ttl bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF ttl > coalesce((SELECT brief FROM fencelock.boot WHERE one), 0) THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
END $$;

-- Returns the end of the pause, or 0. Null means that use() has to be called for this TTL, now or within `ahead`.
CREATE OR REPLACE FUNCTION fencelock.opens(now bigint, ttl bigint, ahead bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE b fencelock.boot;
BEGIN
    SELECT * INTO b FROM fencelock.boot WHERE one;
    IF NOT FOUND OR b.marked NOT BETWEEN now + ahead * 1000 AND now + 90000000 OR b.longest < fencelock.pause_for(ttl)
        OR b.opens > now + b.longest * 1000 THEN
        RETURN NULL;
    END IF;
    RETURN CASE WHEN b.opens > now THEN b.opens ELSE 0 END;
END $$;

-- Whether the server may have forgotten leases that are still valid.
CREATE OR REPLACE FUNCTION fencelock.pauses(now bigint) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN coalesce((SELECT opens > now FROM fencelock.boot WHERE one), true);
END $$;

-- Records on disk that locks of this TTL are in use for a minute, and begins the pause if one is due. A client calls this in a
-- transaction of its own after the reply `unready`. Returns whether tidy() is due.
CREATE OR REPLACE FUNCTION fencelock.use(ttl bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE u fencelock.used; now bigint; pause bigint := 0; line text := fencelock.timeline();
BEGIN
    PERFORM fencelock.enter('500ms');
    IF fencelock.opens(fencelock.clock(), ttl, 30000) IS NOT NULL THEN RETURN false; END IF;
    INSERT INTO fencelock.used VALUES (true, 0, 0, line) ON CONFLICT DO NOTHING;
    SELECT * INTO u FROM fencelock.used WHERE one FOR UPDATE;
    now := fencelock.clock();
    IF fencelock.opens(now, ttl, 30000) IS NOT NULL THEN RETURN false; END IF;
    -- Wait for a synchronous replica only if the longest TTL grows, so that locks keep working while it is down.
    PERFORM set_config('synchronous_commit', CASE WHEN fencelock.pause_for(ttl) > u.longest THEN 'on' ELSE 'local' END, true);
    u.longest := greatest(u.longest, fencelock.pause_for(ttl));
    -- Always pause after a fail-over, as the replica may have missed the last use(). After a crash, only if leases can be valid.
    IF u.timeline <> line OR u.until + 60000000 >= now THEN pause := now + u.longest * 1000; END IF;
    INSERT INTO fencelock.boot AS b VALUES (true, pause, now + 60000000, u.longest, CASE line WHEN 'aurora' THEN 0 ELSE 30000 END)
        ON CONFLICT (one) DO UPDATE SET marked = excluded.marked, longest = excluded.longest, brief = excluded.brief,
            -- A clock that was set back must not prolong the pause, nor bring it back.
            opens = CASE WHEN b.opens > now THEN least(b.opens, now + u.longest * 1000) ELSE 0 END;
    UPDATE fencelock.used SET until = now + 60000000, longest = u.longest, timeline = line WHERE one;
    IF NOT EXISTS (SELECT FROM fencelock.tidying WHERE one) THEN
        INSERT INTO fencelock.tidying VALUES (true, now + 3600000000, '', 0);
    END IF;
    RETURN (SELECT due NOT BETWEEN now AND now + 3600000000 FROM fencelock.tidying WHERE one);
END $$;

-- During the pause, restores a lease that the server has lost, or whose renewal it has lost. The client calls this only while
-- the lease is valid by its own clock. Returns 1 (held), 0 (lost) or `unready`.
CREATE OR REPLACE FUNCTION fencelock.reclaim(l text, t text, f bigint, ttl bigint, label text, slot integer) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE r fencelock.lock; was fencelock.lock; now bigint; opens bigint; slots integer := fencelock.slots(t); rivals bigint[];
BEGIN
    PERFORM fencelock.enter('500ms');
    r := fencelock.row(l, true); was := r; now := fencelock.clock();
    opens := fencelock.opens(now, ttl, 0);
    IF opens IS NULL THEN RETURN 'unready'; END IF;
    IF opens = 0 OR f <= r.forced THEN RETURN '0'; END IF;
    IF length(t) = 26 AND (f < r.fence OR f = r.fence AND r.token IS DISTINCT FROM t) THEN RETURN '0'; END IF;
    -- A rival's release may be lost, too. So the rival gives way, unless it is newer or was confirmed in this pause.
    IF r.token IS DISTINCT FROM t AND r.confirmed = opens OR r.token <> t AND f < r.fence THEN RETURN '0'; END IF;
    rivals := ARRAY(SELECT s.fence FROM fencelock.sharer s WHERE s.name = l AND s.token <> t
        AND (slots IS NULL OR (slots = 0) <> (fencelock.slots(s.token) = 0) OR slots > 0 AND s.slot = slot));
    IF EXISTS (SELECT FROM fencelock.sharer s WHERE s.name = l AND s.fence = ANY (rivals)
            AND (s.fence > f AND s.until > 0 OR s.confirmed = opens))
        OR EXISTS (SELECT FROM fencelock.sharer s WHERE s.token = t AND s.until = 0)
        OR f > r.fence AND NOT fencelock.may_mint(r) THEN
        RETURN '0';
    END IF;
    UPDATE fencelock.sharer s SET until = 0 WHERE s.name = l AND s.fence = ANY (rivals);
    DELETE FROM fencelock.waiter w WHERE w.token = t;
    IF FOUND THEN r.waiting := r.waiting - 1; END IF;
    IF length(t) = 26 THEN
        r.until := greatest(now + ttl * 1000, CASE WHEN r.token = t THEN r.until END);
        r.ttl := greatest(ttl, CASE WHEN r.token = t THEN r.ttl END);
        r.token := t; r.label := label; r.confirmed := opens;
    ELSE
        UPDATE fencelock.sharer s SET until = greatest(s.until, now + ttl * 1000), confirmed = opens WHERE s.token = t;
        IF NOT FOUND THEN
            INSERT INTO fencelock.sharer VALUES (l, f, t, slot, now + ttl * 1000, ttl, label, opens);
            DELETE FROM fencelock.shortcut c WHERE c.name = l AND NOT c.of_waiters AND c.since > f;
            r.low := least(r.low, f); r.sharing := r.sharing + 1;
        END IF;
        r.token := NULL; r.reading := slots = 0;
    END IF;
    r.fence := greatest(r.fence, f);
    PERFORM fencelock.keep(ttl), fencelock.save(r, was);
    RETURN '1';
END $$;
