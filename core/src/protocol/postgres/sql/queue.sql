-- The steps that the calls are made of. Each takes the row of a lock as row() has returned it, and save() writes it back.

-- Decodes a token's mode. Returns the number of slots, 0 for a reader, or null for an exclusive lock.
CREATE OR REPLACE FUNCTION fencelock.slots(token text) RETURNS integer LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN CASE substr(token, 28) WHEN '' THEN NULL WHEN 'r' THEN 0 ELSE substr(token, 28)::integer END;
END $$;

-- Returns the row of a lock, and locks it against other calls, but not against writers. Without `make`, it may be null.
CREATE OR REPLACE FUNCTION fencelock.row(l text, make boolean) RETURNS fencelock.lock LANGUAGE plpgsql AS $$
DECLARE r fencelock.lock; most bigint;
BEGIN
    LOOP
        SELECT * INTO r FROM fencelock.lock WHERE name = l ORDER BY fence DESC LIMIT 1 FOR NO KEY UPDATE;
        EXIT WHEN FOUND OR NOT make;
        PERFORM pg_advisory_xact_lock(hashtextextended(l, 7411));
        INSERT INTO fencelock.lock (name, fence)
            SELECT l, coalesce((SELECT floor FROM fencelock.tidying WHERE one), 0)
            WHERE NOT EXISTS (SELECT FROM fencelock.lock WHERE name = l);
        -- The new row's fences and tickets may be below those of an earlier one.
        DELETE FROM fencelock.shortcut WHERE name = l;
    END LOOP;
    -- A lease that outlasts one granted now means that the clock was set back. Store the shortened end, or it never arrives.
    most := fencelock.clock() + r.ttl * 1000;
    IF r.token IS NOT NULL AND r.ttl > 0 AND r.until > most THEN
        r.until := most;
        UPDATE fencelock.lock SET until = most WHERE name = l AND fence = r.fence;
    END IF;
    RETURN r;
END $$;

CREATE OR REPLACE FUNCTION fencelock.save(r fencelock.lock, was fencelock.lock) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF r IS NOT DISTINCT FROM was THEN RETURN; END IF;
    UPDATE fencelock.lock SET fence = r.fence, token = r.token, until = r.until, ttl = r.ttl, label = r.label,
        waiting = r.waiting, head = r.head, last = r.last, sharing = r.sharing, low = r.low, reading = r.reading,
        forced = r.forced, confirmed = r.confirmed
        WHERE ctid = (SELECT ctid FROM fencelock.lock WHERE name = was.name AND fence BETWEEN was.fence AND was.fence
            ORDER BY fence DESC LIMIT 1);
END $$;

-- Whether the server's notification queue has room, after this transaction has `sent` that many. Any program's listener can
-- fill the queue, and a commit with a notification then fails. Waiters learn of their grants by polling instead.
CREATE OR REPLACE FUNCTION fencelock.may_notify(sent integer) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_catalog.pg_notification_queue_usage()
        + sent / 2.0 / coalesce(pg_catalog.current_setting('max_notify_queue_pages', true)::integer, 1048576) < 0.9
$$;

-- Whether no writer's transaction is open under the fence of this row, as row() has returned it. Call this only right before a
-- grant: its row lock counts as a change of the key, which fails a writer with an older snapshot.
CREATE OR REPLACE FUNCTION fencelock.may_mint(was fencelock.lock) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM fencelock.lock WHERE name = was.name AND fence = was.fence FOR UPDATE SKIP LOCKED;
    RETURN FOUND;
END $$;

-- Removes the expired sharers. One with an open transaction stays, but can't begin another.
CREATE OR REPLACE FUNCTION fencelock.sweep(INOUT r fencelock.lock, now bigint) LANGUAGE plpgsql AS $$
DECLARE sharers fencelock.sharer[] := fencelock.sharers(r); t text;
BEGIN
    FOR t IN SELECT token FROM unnest(sharers) WHERE until <= now OR until > fencelock.clock() + ttl * 1000 LOOP
        PERFORM FROM fencelock.sharer WHERE token = t AND until <= now FOR UPDATE SKIP LOCKED;
        IF FOUND THEN
            DELETE FROM fencelock.sharer WHERE token = t;
        ELSE
            UPDATE fencelock.sharer SET until = CASE WHEN until <= now THEN 0 ELSE now + ttl * 1000 END
                WHERE token = t AND until > 0 AND (until <= now OR until > fencelock.clock() + ttl * 1000);
        END IF;
    END LOOP;
    IF FOUND THEN sharers := fencelock.sharers(r); END IF;
    SELECT count(*), coalesce(min(fence), r.fence) INTO r.sharing, r.low FROM unnest(sharers);
END $$;

-- Returns the end of the oldest sharer's lease that still lasts; null if none does.
CREATE OR REPLACE FUNCTION fencelock.shared_until(r fencelock.lock, now bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE s fencelock.sharer;
BEGIN
    SELECT * INTO s FROM fencelock.sharer_at(r.name, r.low) WHERE until > now;
    IF NOT FOUND THEN SELECT * INTO s FROM unnest(fencelock.sharers(r)) WHERE until > now ORDER BY fence LIMIT 1; END IF;
    IF s.until > fencelock.clock() + s.ttl * 1000 THEN
        s.until := fencelock.clock() + s.ttl * 1000;
        UPDATE fencelock.sharer SET until = s.until WHERE name = s.name AND fence = s.fence;
    END IF;
    RETURN s.until;
END $$;

-- Finds the slot that a token would get among the sharers: -1 if there is no room, -2 if they are of another kind.
CREATE OR REPLACE FUNCTION fencelock.room(INOUT r fencelock.lock, t text, now bigint, OUT slot integer) LANGUAGE plpgsql AS $$
DECLARE slots integer := fencelock.slots(t); sharers fencelock.sharer[]; needs_sweep boolean;
BEGIN
    slot := 0;
    IF r.sharing = 0 OR slots = 0 AND r.reading AND r.sharing < 10000 THEN RETURN; END IF;
    IF slots IS NULL OR (slots = 0) <> r.reading THEN
        IF NOT EXISTS (SELECT FROM fencelock.sharer_at(r.name, r.low) WHERE until > now) THEN r := fencelock.sweep(r, now); END IF;
        IF r.sharing > 0 THEN
            slot := CASE WHEN fencelock.shared_until(r, now) IS NULL OR slots IS NULL THEN -1 ELSE -2 END;
        END IF;
        RETURN;
    END IF;
    sharers := fencelock.sharers(r);
    SELECT count(*), bool_or(until <= now OR until > fencelock.clock() + ttl * 1000) INTO r.sharing, needs_sweep FROM unnest(sharers);
    IF needs_sweep THEN r := fencelock.sweep(r, now); sharers := fencelock.sharers(r); END IF;
    IF r.sharing >= (CASE slots WHEN 0 THEN 10000 ELSE slots END) THEN
        slot := -1;
    ELSIF slots > 0 THEN
        SELECT min(i) INTO slot FROM generate_series(0, r.sharing) i WHERE i NOT IN (SELECT s.slot FROM unnest(sharers) s);
    END IF;
END $$;

-- Gives the lock to a token, with the next fence.
CREATE OR REPLACE FUNCTION fencelock.give(INOUT r fencelock.lock, t text, ttl bigint, label text, slot integer, now bigint)
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM fencelock.keep(ttl);
    r.fence := greatest(r.fence + 1, now);
    IF length(t) = 26 THEN
        r.token := t; r.until := now + ttl * 1000; r.ttl := ttl; r.label := label; r.confirmed := 0;
        RETURN;
    END IF;
    INSERT INTO fencelock.sharer VALUES (r.name, r.fence, t, slot, now + ttl * 1000, ttl, label);
    IF r.sharing = 0 THEN r.low := r.fence; END IF;
    r.token := NULL; r.sharing := r.sharing + 1; r.reading := fencelock.slots(t) = 0;
END $$;

-- Grants the lock to the first live waiter, and to those behind it that may share it. The tokens in `mine` are the caller's,
-- which learns of their grants from the reply. `let` is the number of grants.
CREATE OR REPLACE FUNCTION fencelock.admit(INOUT r fencelock.lock, was fencelock.lock, now bigint, mine text[], OUT let integer)
LANGUAGE plpgsql AS $$
DECLARE w fencelock.waiter; c fencelock.client; x record; is_mine boolean;
BEGIN
    let := 0;
    IF r.waiting = 0 OR r.token IS NOT NULL AND r.until > now THEN RETURN; END IF;
    IF fencelock.opens(now, 0, 0) IS DISTINCT FROM 0 THEN RETURN; END IF;
    -- Clear an expired holder's token, or it could block the waiters with one transaction after another.
    r.token := NULL;
    WHILE r.token IS NULL AND r.waiting > 0 LOOP
        SELECT * INTO w FROM fencelock.waiter WHERE name = r.name AND ticket >= r.head ORDER BY ticket, token LIMIT 1;
        IF NOT FOUND THEN r.waiting := 0; EXIT; END IF;
        r.head := w.ticket;
        is_mine := w.token = ANY (mine);
        SELECT * INTO c FROM fencelock.client WHERE id BETWEEN w.client AND w.client ORDER BY id DESC LIMIT 1;
        -- The advisory lock shows whether another session is alive. A session can always take its own, so compare the pid first.
        IF is_mine OR c.heard BETWEEN now AND now + 60000000
            AND (NOT c.push OR c.pid = pg_backend_pid() OR NOT pg_try_advisory_xact_lock_shared(hashtextextended(c.id, 7412))) THEN
            -- A waiter that polls takes the lock by its own call.
            EXIT WHEN NOT is_mine AND NOT c.push;
            x := fencelock.room(r, w.token, now); r := x.r;
            IF x.slot < 0 OR NOT fencelock.may_mint(was) THEN
                -- No notification follows the end of a writer's transaction, so make the waiter poll from now on.
                IF mine = '{}' AND fencelock.remaining(r, now) = 0 AND fencelock.may_notify(let) THEN
                    PERFORM pg_notify('fl_' || c.id, concat_ws(' ', 'L', w.token, 0, 0, 0, r.name));
                END IF;
                EXIT;
            END IF;
            r := fencelock.give(r, w.token, w.ttl, w.label, x.slot, now);
            let := let + 1;
            IF NOT is_mine AND fencelock.may_notify(let) THEN
                -- This commit may be announced before it is durable, so `L` makes the waiter confirm a long lease by a poll.
                PERFORM pg_notify('fl_' || c.id,
                    concat_ws(' ', CASE WHEN w.ttl > brief THEN 'L' ELSE 'G' END, w.token, r.fence, x.slot, w.ttl, r.name))
                    FROM fencelock.boot WHERE one;
            END IF;
        END IF;
        DELETE FROM fencelock.waiter WHERE token = w.token;
        r.waiting := r.waiting - 1;
    END LOOP;
END $$;

-- Returns the ms until a waiter has to poll. 0 means that only a writer's transaction, or a polling waiter, is in the way.
CREATE OR REPLACE FUNCTION fencelock.remaining(r fencelock.lock, now bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE ends bigint := now;
BEGIN
    IF r.token IS NOT NULL THEN
        ends := r.until;
    ELSIF r.sharing > 0 AND r.reading THEN
        ends := fencelock.shared_until(r, now);
    ELSIF r.sharing > 0 THEN
        SELECT min(until) INTO ends FROM unnest(fencelock.sharers(r));
    END IF;
    IF ends > now + 100000 AND NOT fencelock.may_notify(0) THEN ends := now + 100000; END IF;
    RETURN (greatest(now, ends, fencelock.opens(now, 0, 0)) - now + 999) / 1000;
END $$;

-- If a token holds the lock, renews its lease and returns `fence slot`. An earlier reply or notification may have been lost.
CREATE OR REPLACE FUNCTION fencelock.confirm(INOUT r fencelock.lock, t text, ttl bigint, now bigint, OUT held text)
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
BEGIN
    IF r.token IS DISTINCT FROM t AND (length(t) = 26 OR r.sharing = 0) THEN RETURN; END IF;
    -- Confirm nothing during the pause, as a later grant to another client may be lost.
    IF fencelock.pauses(now) THEN RETURN; END IF;
    IF r.token = t AND r.until > now THEN
        r.until := greatest(r.until, now + ttl * 1000);
        held := r.fence || ' 0';
    ELSIF length(t) > 26 THEN
        UPDATE fencelock.sharer s SET until = greatest(s.until, now + ttl * 1000) WHERE s.token = t AND s.until > now
            RETURNING s.fence || ' ' || s.slot INTO held;
    END IF;
    IF held IS NOT NULL THEN PERFORM fencelock.keep(ttl); END IF;
END $$;

-- Ends the lease of a token, if it has one. `held` says whether it was still valid.
CREATE OR REPLACE FUNCTION fencelock.vacate(INOUT r fencelock.lock, t text, now bigint, OUT held boolean) LANGUAGE plpgsql AS $$
DECLARE s fencelock.sharer;
BEGIN
    held := false;
    IF r.token = t THEN
        -- A long lease that came back after a crash would keep everybody out.
        PERFORM fencelock.keep(r.ttl);
        held := r.until > now; r.token := NULL;
    ELSIF length(t) > 26 THEN
        SELECT * INTO s FROM fencelock.sharer WHERE token = t;
        IF NOT FOUND THEN RETURN; END IF;
        PERFORM fencelock.keep(s.ttl);
        held := s.until > now;
        PERFORM FROM fencelock.sharer WHERE token = t FOR UPDATE SKIP LOCKED;
        -- A writer keeps its place until its transaction ends. During the pause, the row records that the lease can't be reclaimed.
        IF NOT FOUND OR fencelock.pauses(now) THEN UPDATE fencelock.sharer SET until = 0 WHERE token = t; RETURN; END IF;
        DELETE FROM fencelock.sharer WHERE token = t;
        r.sharing := r.sharing - 1;
        IF s.fence = r.low THEN
            r.low := coalesce((SELECT fence FROM fencelock.sharer WHERE name = r.name AND fence > r.low ORDER BY fence LIMIT 1), r.fence);
        END IF;
    END IF;
END $$;

-- Records a heartbeat, which keeps a client's waiters alive for a TTL, within 3 to 30 s. The write is skipped if the last one
-- is newer than a tenth of that time, as heartbeats come at each third. So a busy client leaves few dead rows.
CREATE OR REPLACE FUNCTION fencelock.hear(client text, push boolean, ttl bigint, now bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE span bigint := least(greatest(ttl, 3000), 30000) * 1000; place tid; noted bigint;
BEGIN
    SELECT ctid, heard INTO place, noted FROM fencelock.client c WHERE id BETWEEN client AND client ORDER BY id DESC LIMIT 1;
    IF noted BETWEEN now + span * 9 / 10 AND now + 30000000 THEN RETURN; END IF;
    UPDATE fencelock.client SET heard = least(greatest(heard, now + span), now + 30000000) WHERE ctid = place;
    IF FOUND THEN RETURN; END IF;
    INSERT INTO fencelock.client AS c VALUES (client, now + span, push, pg_backend_pid())
        ON CONFLICT (id) DO UPDATE SET heard = least(greatest(c.heard, excluded.heard), now + 30000000);
END $$;
