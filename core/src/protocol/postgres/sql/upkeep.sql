-- Functions that look at locks, and clean up.

-- Returns a row for each of the first 100 holders of a lock, or one without a holder. `id` is a hash of the owner token.
CREATE OR REPLACE FUNCTION fencelock.inspect(l text)
RETURNS TABLE (waiters integer, id text, fence bigint, ttl bigint, remaining bigint, slot integer, label text) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE r fencelock.lock; now bigint := fencelock.clock();
BEGIN
    SELECT * INTO r FROM fencelock.lock WHERE name = l ORDER BY fence DESC LIMIT 1;
    RETURN QUERY
        SELECT coalesce(r.waiting, 0), left(encode(sha256(convert_to(h.token, 'UTF8')), 'hex'), 8), h.fence, h.ttl,
            (h.until - now) / 1000, h.slot, h.label
        FROM (SELECT) one LEFT JOIN (
            SELECT r.token, r.fence, r.ttl, r.until, 0, r.label WHERE r.token IS NOT NULL AND r.until > now
            UNION ALL (SELECT token, fence, ttl, until, slot, label FROM fencelock.sharer
                WHERE name = l AND fence >= r.low AND until > now ORDER BY fence LIMIT 100)
        ) h (token, fence, ttl, until, slot, label) ON true;
END $$;

-- Returns the first waiters of a lock in order, without those that admit() would remove as dead. `id` is as in inspect().
CREATE OR REPLACE FUNCTION fencelock.waiters(l text, most integer) RETURNS TABLE (id text, label text, ticket bigint)
LANGUAGE plpgsql AS $$
DECLARE head bigint := (SELECT k.head FROM fencelock.lock k WHERE k.name = l ORDER BY k.fence DESC LIMIT 1);
    now bigint := fencelock.clock();
BEGIN
    RETURN QUERY SELECT left(encode(sha256(convert_to(w.token, 'UTF8')), 'hex'), 8), w.label, w.ticket
        FROM fencelock.waiter w WHERE w.name = l AND w.ticket >= head AND (
            SELECT CASE WHEN c.heard NOT BETWEEN now AND now + 60000000 THEN false
                WHEN NOT c.push OR c.pid = pg_backend_pid() THEN true
                ELSE NOT pg_try_advisory_xact_lock_shared(hashtextextended(c.id, 7412)) END
            FROM fencelock.client c WHERE c.id = w.client)
        ORDER BY w.ticket, w.token LIMIT most;
END $$;

-- Returns the next 2,000 names, and whether each lock may be held or waited for. Clients send names.sql instead, but
-- they report a schema of version 7 without this function as damaged.
CREATE OR REPLACE FUNCTION fencelock.names(after text) RETURNS TABLE (name text, in_use boolean) LANGUAGE plpgsql AS $$
DECLARE now bigint := fencelock.clock();
BEGIN
    RETURN QUERY SELECT k.name, bool_or(k.token IS NOT NULL AND k.until > now OR k.waiting > 0 OR k.sharing > 0)
        FROM fencelock.lock k WHERE k.name > after GROUP BY k.name ORDER BY k.name LIMIT 2000;
END $$;

-- Deletes the locks that were unused for an hour, among the next 500. Returns whether more remain to be checked.
CREATE OR REPLACE FUNCTION fencelock.tidy() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    round fencelock.tidying; r fencelock.lock; was fencelock.lock; x record; now bigint := fencelock.clock();
    old bigint := now - 3600000000; seen integer := 0; gone text; place tid;
BEGIN
    PERFORM fencelock.enter('200ms');
    SELECT * INTO round FROM fencelock.tidying WHERE one AND due NOT BETWEEN now AND now + 3600000000 FOR UPDATE SKIP LOCKED;
    IF NOT FOUND OR fencelock.pauses(now) THEN RETURN false; END IF;
    FOR r IN SELECT * FROM fencelock.lock WHERE name > round.after ORDER BY name, fence LIMIT 500 LOOP
        seen := seen + 1; round.after := r.name;
        CONTINUE WHEN r.fence >= old OR r.token IS NOT NULL AND r.until >= old;
        -- A row that has changed meanwhile is in use.
        SELECT * INTO was FROM fencelock.lock WHERE name = r.name AND fence = r.fence FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN was IS DISTINCT FROM r;
        IF r.sharing > 0 THEN r := fencelock.sweep(r, now); END IF;
        x := fencelock.admit(r, was, now, '{}'); r := x.r;
        IF x.let = 0 AND r.waiting = 0 AND r.sharing = 0 AND fencelock.may_mint(was) THEN
            DELETE FROM fencelock.lock WHERE name = r.name AND fence = r.fence;
            round.floor := greatest(round.floor, r.fence);
        ELSE
            PERFORM fencelock.save(r, was);
        END IF;
    END LOOP;
    IF seen < 500 THEN
        round.after := ''; round.due := now + 3600000000;
        FOR gone IN SELECT id FROM fencelock.client WHERE heard < old FOR UPDATE SKIP LOCKED LOOP
            DELETE FROM fencelock.client WHERE id = gone;
        END LOOP;
        FOR place IN SELECT ctid FROM fencelock.shortcut WHERE since < old FOR UPDATE SKIP LOCKED LOOP
            DELETE FROM fencelock.shortcut WHERE ctid = place;
        END LOOP;
    END IF;
    UPDATE fencelock.tidying SET due = round.due, after = round.after, floor = round.floor WHERE one;
    RETURN seen = 500;
END $$;
