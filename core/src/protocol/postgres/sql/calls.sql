-- The calls of clients. Each is one statement in a transaction of its own. A released version only changes compatibly.

-- Takes a lock, or joins its queue if there is a `client`. A `ticket` above 0 is a former place in the queue.
-- Returns `fence slot`, `busy`, `paused remaining`, `queued rank remaining ticket [paused]`, `gone`, `full`,
-- `kind r`, `kind s` or `unready`.
CREATE OR REPLACE FUNCTION fencelock.acquire(l text, t text, ttl bigint, label text, ticket bigint, client text, push boolean)
RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE now bigint := fencelock.clock(); f bigint; place tid; is_free boolean; is_long boolean; ignored text;
BEGIN
    -- The fast paths take an exclusive lock that is free or new, if the server is ready for its TTL.
    IF length(t) = 26 THEN
        SELECT k.ctid, k.token IS NULL AND k.waiting = 0 AND k.sharing = 0, ttl > b.brief INTO place, is_free, is_long
            FROM fencelock.boot b LEFT JOIN (
                SELECT n.ctid, n.token, n.waiting, n.sharing FROM fencelock.lock n WHERE n.name = l ORDER BY n.fence DESC LIMIT 1) k ON true
            WHERE b.one AND b.opens <= now AND b.marked BETWEEN now AND now + 90000000 AND fencelock.pause_for(ttl) <= b.longest;
        IF is_free THEN
            -- This waits for no row. A row that has changed meanwhile is no longer at `place`.
            UPDATE fencelock.lock k SET fence = greatest(k.fence + 1, now), token = t, until = now + ttl * 1000, ttl = ttl, label = label
                WHERE k.ctid = (SELECT m.ctid FROM fencelock.lock m WHERE m.ctid = place FOR UPDATE SKIP LOCKED)
                RETURNING k.fence INTO f;
        ELSIF FOUND AND place IS NULL AND current_setting('transaction_isolation') = 'read committed'
            AND pg_try_advisory_xact_lock(hashtextextended(l, 7411))
        THEN
            -- This makes the row as row() does. Its snapshot is taken under the advisory lock, so it shows a rival's row. If
            -- tidy() has deleted the name's row, it also shows the floor that tidy() has raised.
            ignored := set_config('lock_timeout', '500ms', true);
            INSERT INTO fencelock.lock AS k (name, fence, token, until, ttl, label)
                SELECT l, greatest((SELECT d.floor FROM fencelock.tidying d WHERE d.one) + 1, now), t, now + ttl * 1000, ttl, label
                WHERE NOT EXISTS (SELECT FROM fencelock.lock n WHERE n.name = l)
                RETURNING k.fence INTO f;
            IF FOUND THEN DELETE FROM fencelock.shortcut c WHERE c.name = l; END IF;
        END IF;
        IF f IS NOT NULL THEN
            ignored := set_config('synchronous_commit', CASE WHEN is_long THEN 'on' ELSE 'off' END, true);
            RETURN f || ' 0';
        END IF;
    END IF;
    RETURN fencelock.contend(l, t, ttl, label, ticket, client, push);
END $$;

-- The general case of acquire(), which handles only a free or new exclusive lock itself.
CREATE OR REPLACE FUNCTION fencelock.contend(l text, t text, ttl bigint, label text, ticket bigint, client text, push boolean)
RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE r fencelock.lock; was fencelock.lock; now bigint; opens bigint; x record; place bigint; answer text;
BEGIN
    PERFORM fencelock.enter('500ms');
    r := fencelock.row(l, true); was := r; now := fencelock.clock();
    -- A release can hand the lock on only while the record of use() is current, so a waiter has it renewed early.
    opens := fencelock.opens(now, ttl, 20000);
    IF opens IS NULL THEN RETURN 'unready'; END IF;
    -- The client marks a job that done() has already marked, and may want the marker to last longer.
    IF r.token = 'fl1-done------------------' AND r.until BETWEEN now AND now + ttl * 1000 THEN
        r.until := now + ttl * 1000;
        PERFORM fencelock.keep(ttl);
    END IF;
    UPDATE fencelock.waiter w SET client = coalesce(client, w.client) WHERE w.token = t RETURNING w.ticket INTO place;
    x := fencelock.admit(r, was, now, ARRAY[t]);
    x := fencelock.confirm(x.r, t, ttl, now); r := x.r; answer := x.held;
    -- A token gets a lock only once.
    IF answer IS NULL AND (r.token = t OR length(t) > 26 AND EXISTS (SELECT FROM fencelock.sharer s WHERE s.token = t)) THEN
        answer := 'gone';
    END IF;
    IF answer IS NULL AND opens = 0 AND r.waiting = 0 AND (r.token IS NULL OR r.until <= now) THEN
        x := fencelock.room(r, t, now); r := x.r;
        IF x.slot = -2 THEN
            answer := CASE WHEN r.reading THEN 'kind r' ELSE 'kind s' END;
        ELSIF x.slot >= 0 AND fencelock.may_mint(was) THEN
            r := fencelock.give(r, t, ttl, label, x.slot, now);
            answer := r.fence || ' ' || x.slot;
        END IF;
    END IF;
    IF answer IS NULL AND place IS NULL THEN
        IF client IS NULL THEN
            answer := CASE WHEN opens = 0 THEN 'busy' ELSE 'paused ' || (opens - now) / 1000 END;
            -- A job counts as done if its marker exists, which may be that of an earlier try that never reached the replica.
            IF right(l, 5) = ':' || 'done' THEN PERFORM fencelock.keep(ttl); END IF;
        ELSIF r.waiting >= 10000 THEN
            answer := 'full';
        ELSE
            place := CASE WHEN ticket > 0 THEN ticket ELSE greatest(r.last + 1, now) END;
            INSERT INTO fencelock.waiter VALUES (l, place, t, ttl, client, label);
            r.head := CASE WHEN r.waiting = 0 THEN place ELSE least(r.head, place) END;
            r.waiting := r.waiting + 1; r.last := greatest(r.last, place);
            IF ticket > 0 THEN
                DELETE FROM fencelock.shortcut c WHERE c.name = l AND c.of_waiters AND c.since > ticket;
                x := fencelock.admit(r, was, now, ARRAY[t]);
                x := fencelock.confirm(x.r, t, ttl, now); r := x.r; answer := x.held;
            END IF;
        END IF;
    END IF;
    IF answer IS NULL THEN
        IF client IS NOT NULL THEN PERFORM fencelock.hear(client, push, ttl, now); END IF;
        answer := concat_ws(' ', 'queued', coalesce(array_position(fencelock.front(r), t), 33) - 1, fencelock.remaining(r, now), place,
            CASE WHEN opens > 0 THEN 'paused' END);
    END IF;
    PERFORM fencelock.save(r, was);
    RETURN answer;
END $$;

-- Takes over the detached lease that has the token `detached` and the fence `f`. Returns `fence 0`, `busy` if that lease is gone,
-- `open` while a transaction is open under its fence, `paused remaining` or `unready`.
CREATE OR REPLACE FUNCTION fencelock.adopt(l text, t text, ttl bigint, label text, detached text, f bigint) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE r fencelock.lock; was fencelock.lock; now bigint; opens bigint; x record;
BEGIN
    PERFORM fencelock.enter('500ms');
    r := fencelock.row(l, false); was := r; now := fencelock.clock();
    opens := fencelock.opens(now, ttl, 20000);
    IF opens IS NULL THEN RETURN 'unready'; END IF;
    IF opens > 0 THEN RETURN 'paused ' || (opens - now) / 1000; END IF;
    IF r.name IS NULL THEN RETURN 'busy'; END IF;
    x := fencelock.confirm(r, t, ttl, now); r := x.r;
    IF x.held IS NULL THEN
        IF r.token IS DISTINCT FROM detached OR r.fence <> f OR r.until <= now THEN RETURN 'busy'; END IF;
        IF NOT fencelock.may_mint(was) THEN RETURN 'open'; END IF;
        r := fencelock.give(r, t, ttl, label, 0, now);
    END IF;
    -- A crash must not bring the detached lease back, or it could be adopted twice.
    PERFORM set_config('synchronous_commit', 'on', true);
    PERFORM fencelock.save(r, was);
    RETURN r.fence || ' 0';
END $$;

-- Returns the state of a client's waiters on one lock, and records their heartbeat. The result is `unready`, or a
-- comma-separated list of `fence slot`, `queued rank remaining ticket [paused]` or `gone`.
CREATE OR REPLACE FUNCTION fencelock.poll(l text, tokens text[], ttls bigint[], client text, push boolean) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    r fencelock.lock; was fencelock.lock; now bigint; x record; w fencelock.waiter; front text[]; remaining bigint;
    opens bigint; answers text[] := '{}'; longest bigint := (SELECT max(ttl) FROM unnest(ttls) ttl);
BEGIN
    PERFORM fencelock.enter('500ms');
    r := fencelock.row(l, true); was := r; now := fencelock.clock();
    opens := fencelock.opens(now, longest, 20000);
    IF opens IS NULL THEN RETURN 'unready'; END IF;
    PERFORM fencelock.hear(client, push, longest, now);
    x := fencelock.admit(r, was, now, tokens); r := x.r;
    front := fencelock.front(r); remaining := fencelock.remaining(r, now);
    FOR i IN 1 .. cardinality(tokens) LOOP
        SELECT * INTO w FROM fencelock.waiter q WHERE q.token = tokens[i];
        IF FOUND THEN
            -- Each connection has its own client id. The polling connection is notified of the grant from now on.
            IF w.client <> client THEN UPDATE fencelock.waiter q SET client = client WHERE q.token = w.token; END IF;
            answers[i] := concat_ws(' ', 'queued', coalesce(array_position(front, w.token), 33) - 1, remaining, w.ticket,
                CASE WHEN opens > 0 THEN 'paused' END);
        ELSE
            x := fencelock.confirm(r, tokens[i], ttls[i], now); r := x.r;
            answers[i] := coalesce(x.held, 'gone');
        END IF;
    END LOOP;
    PERFORM fencelock.save(r, was);
    RETURN array_to_string(answers, ',');
END $$;

-- Returns 0 (not held), 1 (freed) or 2 (handed on). `f` is the fence, or 0.
CREATE OR REPLACE FUNCTION fencelock.release(l text, t text, f bigint) RETURNS text LANGUAGE plpgsql AS $$
DECLARE now bigint := fencelock.clock(); is_long boolean; ignored text := set_config('lock_timeout', '500ms', true);
BEGIN
    UPDATE fencelock.lock SET token = NULL WHERE name = l AND fence = f AND token = t AND until > now AND waiting = 0
        RETURNING ttl > 30000 INTO is_long;
    IF FOUND THEN
        -- A long lease that came back after a crash would keep everybody out.
        ignored := set_config('synchronous_commit', CASE WHEN is_long THEN 'on' ELSE 'off' END, true);
        RETURN '1';
    END IF;
    RETURN fencelock.hand_on(l, t, f);
END $$;

-- The general case of release(), which handles only an exclusive lock without waiters itself.
CREATE OR REPLACE FUNCTION fencelock.hand_on(l text, t text, f bigint) RETURNS text LANGUAGE plpgsql AS $$
DECLARE r fencelock.lock; was fencelock.lock; now bigint; x record; held boolean;
BEGIN
    PERFORM fencelock.enter('500ms');
    r := fencelock.row(l, false); was := r; now := fencelock.clock();
    IF NOT coalesce(r.token = t AND r.until > now, false) AND fencelock.pauses(now) THEN
        -- The server may have forgotten the grant or a renewal, and nobody else has had the lock.
        held := r.token = t OR f > coalesce(r.fence, 0)
            OR length(t) > 26 AND r.token IS NULL AND NOT EXISTS (SELECT FROM fencelock.sharer WHERE token = t AND until = 0);
        DELETE FROM fencelock.waiter WHERE token = t;
        IF FOUND THEN r.waiting := r.waiting - 1; END IF;
    END IF;
    IF r.name IS NULL THEN RETURN CASE WHEN held THEN '1' ELSE '0' END; END IF;
    x := fencelock.vacate(r, t, now); held := held OR x.held;
    x := fencelock.admit(x.r, was, now, '{}');
    PERFORM fencelock.save(x.r, was);
    RETURN CASE WHEN held IS NOT TRUE THEN '0' WHEN x.let > 0 THEN '2' ELSE '1' END;
END $$;

-- Takes a token out of the queue, and hands the lock on if it was granted meanwhile.
CREATE OR REPLACE FUNCTION fencelock.cancel(l text, t text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE r fencelock.lock; was fencelock.lock; now bigint; x record;
BEGIN
    PERFORM fencelock.enter('500ms');
    r := fencelock.row(l, false);
    IF r.name IS NULL THEN
        -- The acquire may have made the row in a commit that still waits for the replica.
        PERFORM pg_advisory_xact_lock(hashtextextended(l, 7411));
        r := fencelock.row(l, false);
    END IF;
    was := r; now := fencelock.clock();
    IF r.name IS NULL THEN RETURN; END IF;
    DELETE FROM fencelock.waiter WHERE token = t;
    IF FOUND THEN r.waiting := r.waiting - 1; END IF;
    x := fencelock.vacate(r, t, now);
    x := fencelock.admit(x.r, was, now, '{}');
    PERFORM fencelock.save(x.r, was);
END $$;

-- Renews leases. Returns `unready`, or a digit for each: 1 (renewed), 0 (lost), 2 (reclaim it) or 3 (its row is locked).
-- A row that stays locked must not cost the other leases: the call fails after 200 ms, and the client repeats it with `skip`.
CREATE OR REPLACE FUNCTION fencelock.extend(names text[], tokens text[], fences bigint[], ttls bigint[], skip boolean) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    now bigint := fencelock.clock(); opens bigint; answer text := ''; l text; t text; f bigint; more bigint;
BEGIN
    PERFORM fencelock.enter('200ms');
    opens := fencelock.opens(now, (SELECT max(fencelock.pause_for(ttl)) FROM unnest(ttls) ttl), 0);
    IF opens IS NULL THEN RETURN 'unready'; END IF;
    PERFORM fencelock.keep((SELECT max(ttl) FROM unnest(ttls) ttl));
    FOR l, t, f, more IN SELECT * FROM unnest(names, tokens, fences, ttls) LOOP
        IF skip AND fencelock.is_stuck(l, t, f) THEN answer := answer || '3'; CONTINUE; END IF;
        now := fencelock.clock();
        IF length(t) = 26 THEN
            UPDATE fencelock.lock SET until = greatest(until, now + more * 1000), ttl = greatest(ttl, more), confirmed = opens
                WHERE name = l AND fence = f AND token = t AND until > now;
        ELSE
            UPDATE fencelock.sharer SET until = greatest(until, now + more * 1000), ttl = greatest(ttl, more), confirmed = opens
                WHERE token = t AND until > now;
        END IF;
        answer := answer || CASE WHEN FOUND THEN '1' WHEN opens > 0 THEN '2' ELSE '0' END;
    END LOOP;
    RETURN answer;
END $$;

-- Whether another transaction has locked the row of a lease.
CREATE OR REPLACE FUNCTION fencelock.is_stuck(l text, t text, f bigint) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF length(t) = 26 THEN
        PERFORM FROM fencelock.lock WHERE name = l AND fence = f FOR NO KEY UPDATE SKIP LOCKED;
        RETURN NOT FOUND AND EXISTS (SELECT FROM fencelock.lock WHERE name = l AND fence = f);
    END IF;
    PERFORM FROM fencelock.sharer WHERE token = t FOR NO KEY UPDATE SKIP LOCKED;
    RETURN NOT FOUND AND EXISTS (SELECT FROM fencelock.sharer WHERE token = t);
END $$;

-- Ends every lease of a lock, and notifies the holders. A writer's open transaction still delays the next grant.
-- Returns whether the lock was held.
CREATE OR REPLACE FUNCTION fencelock.force_release(l text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE r fencelock.lock; was fencelock.lock; now bigint; x record; t text; held boolean := false; sent integer := 0;
BEGIN
    PERFORM fencelock.enter('500ms');
    -- A crash must not bring back a lease whose holder knows that it has ended.
    PERFORM set_config('synchronous_commit', 'on', true);
    r := fencelock.row(l, false); was := r; now := fencelock.clock();
    IF r.name IS NULL THEN RETURN false; END IF;
    FOR t IN SELECT r.token WHERE r.token IS NOT NULL
        UNION ALL SELECT token FROM fencelock.sharer WHERE name = l AND fence >= r.low AND until > 0
    LOOP
        x := fencelock.vacate(r, t, now); r := x.r; held := held OR x.held;
        sent := sent + 1;
        IF fencelock.may_notify(sent) THEN PERFORM pg_notify('fl_forced', 'E ' || t); END IF;
    END LOOP;
    r.forced := r.fence;
    x := fencelock.admit(r, was, now, '{}');
    PERFORM fencelock.save(x.r, was);
    RETURN held;
END $$;
