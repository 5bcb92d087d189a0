-- The calls for sets of locks. Their fast paths handle all free locks by a few statements on arrays. These lock rows in any
-- order, so they wait for none: if a row is locked or has changed, they roll back, and the locks are handled one by one.

-- Takes locks one by one. The arguments and the result are those of acquire_set().
CREATE OR REPLACE FUNCTION fencelock.acquire_each(text[], text[], bigint[], text[], bigint, text, boolean) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE result record;
BEGIN
--@acquire_each
INTO result;
RETURN result.answers;
END $$;

-- Takes locks in their order, up to the first taken one, and returns acquire()'s answers with commas. The first lock joins
-- its queue as in acquire(). Without a `client`, the caller gets all locks or none, and only the last answer counts if that is
-- no grant.
CREATE OR REPLACE FUNCTION fencelock.acquire_set(names text[], tokens text[], ttls bigint[], labels text[], ticket bigint,
    client text, push boolean) RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    now bigint := fencelock.clock(); places tid[]; fences bigint[]; are_held boolean[]; name_count integer; pause bigint;
    free_count integer; ending text := '';
BEGIN
    PERFORM fencelock.enter('500ms');
    SELECT array_agg(k.ctid ORDER BY w.n), array_agg(k.fence ORDER BY w.n),
        array_agg(k.token <> w.t AND k.until BETWEEN now + 1 AND now + k.ttl * 1000 ORDER BY w.n),
        count(DISTINCT w.l COLLATE "C"), max(fencelock.pause_for(w.ttl)),
        -- A lock counts as free if nobody holds or awaits it, or if a new reader can join its readers.
        coalesce(min(w.n) FILTER (WHERE k.token IS NOT NULL OR k.waiting > 0 OR k.sharing > 0 AND (
            substr(w.t, 28) <> 'r' OR NOT k.reading OR k.sharing >= 10000
            OR (SELECT true FROM fencelock.sharer s WHERE s.token = w.t))) - 1, count(*))
        INTO places, fences, are_held, name_count, pause, free_count
        FROM unnest(names, tokens, ttls) WITH ORDINALITY w (l, t, ttl, n) LEFT JOIN LATERAL (
            SELECT m.ctid, m.fence, m.token, m.until, m.ttl, m.waiting, m.sharing, m.reading FROM fencelock.lock m
            WHERE m.name = w.l ORDER BY m.fence DESC LIMIT 1) k ON true;
    IF free_count > 0 AND name_count = cardinality(names) AND (free_count = name_count OR are_held[free_count + 1])
        AND fencelock.opens(now, pause, 20000) = 0
    THEN
        IF free_count < name_count THEN
            IF client IS NULL THEN RETURN repeat('0 0,', free_count) || 'busy'; END IF;
            ending := ',busy';
        END IF;
        BEGIN
            fences := fencelock.give_all(names[1 : free_count], tokens[1 : free_count], ttls[1 : free_count],
                labels[1 : free_count], places[1 : free_count], fences[1 : free_count], now);
            RETURN array_to_string(fences, ' 0,') || ' 0' || ending;
        EXCEPTION WHEN serialization_failure THEN NULL;
        END;
    END IF;
    RETURN fencelock.acquire_each(names, tokens, ttls, labels, ticket, client, push);
END $$;

-- Does what give() and save() do for different free locks, and returns the new fences. Their rows were read at `places`, with
-- these `fences`, which are null for a new name. Raises serialization_failure if that no longer holds, or if a row is locked.
CREATE OR REPLACE FUNCTION fencelock.give_all(names text[], tokens text[], ttls bigint[], labels text[], places tid[],
    INOUT fences bigint[], now bigint) LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE new_names text[]; longest bigint; has_sharers boolean; old_count integer; changed integer;
BEGIN
    SELECT array_agg(w.l) FILTER (WHERE w.place IS NULL), count(w.place), max(w.ttl), bool_or(length(w.t) > 26)
        INTO new_names, old_count, longest, has_sharers FROM unnest(names, tokens, ttls, places) w (l, t, ttl, place);
    IF (SELECT count(*) FROM (SELECT FROM fencelock.lock m WHERE m.ctid = ANY (places) FOR UPDATE SKIP LOCKED) got) < old_count
        OR EXISTS (SELECT FROM unnest(new_names) l WHERE NOT pg_try_advisory_xact_lock(hashtextextended(l, 7411)))
    THEN
        RAISE serialization_failure;
    END IF;
    -- As in acquire(), a snapshot that is taken under the advisory locks shows a rival's row, and the floor that tidy() has raised.
    IF new_names IS NOT NULL THEN
        IF EXISTS (SELECT FROM fencelock.lock m WHERE m.name = ANY (new_names)) THEN RAISE serialization_failure; END IF;
        DELETE FROM fencelock.shortcut c WHERE c.name = ANY (new_names);
    END IF;
    fences := ARRAY(SELECT greatest(coalesce(f, (SELECT d.floor FROM fencelock.tidying d WHERE d.one)) + 1, now) FROM unnest(fences) f);
    IF new_names IS NOT NULL THEN
        INSERT INTO fencelock.lock (name, fence, token, until, ttl, label, sharing, low, reading)
            SELECT w.l, w.f, w.t, now + w.ttl * 1000, w.ttl, w.label, 0, 0, false
                FROM unnest(names, tokens, ttls, labels, places, fences) w (l, t, ttl, label, place, f)
                WHERE w.place IS NULL AND length(w.t) = 26
            UNION ALL SELECT w.l, w.f, NULL, 0, 0, '', 1, w.f, substr(w.t, 28) = 'r'
                FROM unnest(names, tokens, places, fences) w (l, t, place, f) WHERE w.place IS NULL AND length(w.t) > 26;
    END IF;
    -- A row that has changed is no longer at its place.
    UPDATE fencelock.lock k SET fence = w.f, token = w.t, until = now + w.ttl * 1000, ttl = w.ttl, label = w.label, confirmed = 0
        FROM unnest(tokens, ttls, labels, places, fences) w (t, ttl, label, place, f) WHERE k.ctid = w.place AND length(w.t) = 26;
    GET DIAGNOSTICS changed = ROW_COUNT;
    old_count := old_count - changed;
    IF has_sharers THEN
        UPDATE fencelock.lock k SET fence = w.f, sharing = k.sharing + 1, low = CASE k.sharing WHEN 0 THEN w.f ELSE k.low END,
            reading = substr(w.t, 28) = 'r'
            FROM unnest(tokens, places, fences) w (t, place, f) WHERE k.ctid = w.place AND length(w.t) > 26;
        GET DIAGNOSTICS changed = ROW_COUNT;
        old_count := old_count - changed;
    END IF;
    IF old_count > 0 THEN RAISE serialization_failure; END IF;
    IF has_sharers THEN
        INSERT INTO fencelock.sharer SELECT w.l, w.f, w.t, 0, now + w.ttl * 1000, w.ttl, w.label
            FROM unnest(names, tokens, ttls, labels, fences) w (l, t, ttl, label, f) WHERE length(w.t) > 26;
    END IF;
    PERFORM fencelock.keep(longest);
END $$;

-- Releases leases one by one. The arguments and the result are those of release_set().
CREATE OR REPLACE FUNCTION fencelock.release_each(text[], text[], bigint[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result record;
BEGIN
--@release_each
INTO result;
RETURN result.digits;
END $$;

-- Releases leases, which are in the order of their names. Returns release()'s digit for each, or 3 if its row stayed locked.
CREATE OR REPLACE FUNCTION fencelock.release_set(names text[], tokens text[], fences bigint[]) RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    now bigint := fencelock.clock(); is_paused boolean := fencelock.pauses(now); freed bigint[]; owned tid[]; shared tid[];
    sharers tid[]; sharer_fences bigint[]; longest bigint; rest integer[]; digits text; answer text := repeat('1', cardinality(names));
BEGIN
    PERFORM fencelock.enter('500ms');
    -- The fast path ends the valid leases of locks without waiters. As in release(), only a long exclusive lease is durable.
    SELECT array_agg(w.n), array_agg(k.ctid) FILTER (WHERE s.ctid IS NULL), array_agg(k.ctid) FILTER (WHERE s.ctid IS NOT NULL),
        array_agg(s.ctid) FILTER (WHERE s.ctid IS NOT NULL), array_agg(s.fence) FILTER (WHERE s.ctid IS NOT NULL),
        max(coalesce(s.ttl, CASE WHEN k.ttl > 30000 THEN k.ttl END))
        INTO freed, owned, shared, sharers, sharer_fences, longest
        FROM unnest(names, tokens, fences) WITH ORDINALITY w (l, t, f, n) CROSS JOIN LATERAL (
            SELECT m.ctid, m.fence, m.token, m.until, m.ttl, m.waiting FROM fencelock.lock m
            WHERE m.name = w.l ORDER BY m.fence DESC LIMIT 1) k
        LEFT JOIN LATERAL (
            SELECT m.ctid, m.fence, m.until, m.ttl FROM fencelock.sharer m WHERE length(w.t) > 26 AND m.token = w.t LIMIT 1) s ON true
        WHERE NOT is_paused AND k.waiting = 0 AND (k.token = w.t AND k.fence = w.f AND k.until > now OR s.until > now);
    BEGIN
        IF owned IS NOT NULL THEN PERFORM fencelock.vacate_owners(owned); END IF;
        IF sharers IS NOT NULL THEN PERFORM fencelock.vacate_sharers(sharers, sharer_fences, shared); END IF;
    EXCEPTION WHEN serialization_failure THEN
        RETURN fencelock.release_each(names, tokens, fences);
    END;
    IF cardinality(freed) IS DISTINCT FROM cardinality(names) THEN
        SELECT array_agg(w.n ORDER BY w.n),
            fencelock.release_each(array_agg(w.l ORDER BY w.n), array_agg(w.t ORDER BY w.n), array_agg(w.f ORDER BY w.n))
            INTO rest, digits FROM unnest(names, tokens, fences) WITH ORDINALITY w (l, t, f, n)
            WHERE array_position(freed, w.n) IS NULL;
        FOR i IN 1 .. cardinality(rest) LOOP answer := overlay(answer PLACING substr(digits, i, 1) FROM rest[i]); END LOOP;
    END IF;
    IF longest IS NOT NULL THEN PERFORM fencelock.keep(longest); END IF;
    RETURN answer;
END $$;

-- Ends the exclusive leases whose rows were read at `places`. Raises serialization_failure if a row has changed, or is locked.
CREATE OR REPLACE FUNCTION fencelock.vacate_owners(places tid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE changed integer;
BEGIN
    UPDATE fencelock.lock SET token = NULL
        WHERE ctid = ANY (ARRAY(SELECT ctid FROM fencelock.lock WHERE ctid = ANY (places) FOR NO KEY UPDATE SKIP LOCKED));
    GET DIAGNOSTICS changed = ROW_COUNT;
    IF changed < cardinality(places) THEN RAISE serialization_failure; END IF;
END $$;

-- As vacate_owners(), for the rows of `sharers` with these `fences`. `places` has the row of each one's lock.
CREATE OR REPLACE FUNCTION fencelock.vacate_sharers(sharers tid[], fences bigint[], places tid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE lock_count integer := (SELECT count(DISTINCT place) FROM unnest(places) place); changed integer;
BEGIN
    IF (SELECT count(*) FROM (SELECT FROM fencelock.lock WHERE ctid = ANY (places) FOR NO KEY UPDATE SKIP LOCKED) got) < lock_count THEN
        RAISE serialization_failure;
    END IF;
    DELETE FROM fencelock.sharer
        WHERE ctid = ANY (ARRAY(SELECT ctid FROM fencelock.sharer WHERE ctid = ANY (sharers) FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS changed = ROW_COUNT;
    IF changed < cardinality(sharers) THEN RAISE serialization_failure; END IF;
    UPDATE fencelock.lock k SET sharing = k.sharing - gone.count, low = CASE WHEN gone.low <> k.low THEN k.low ELSE coalesce(
            (SELECT s.fence FROM fencelock.sharer s WHERE s.name = k.name AND s.fence > k.low ORDER BY s.fence LIMIT 1), k.fence) END
        FROM (SELECT place, count(*), min(f) AS low FROM unnest(places, fences) w (place, f) GROUP BY place) gone
        WHERE k.ctid = gone.place;
    GET DIAGNOSTICS changed = ROW_COUNT;
    IF changed < lock_count THEN RAISE serialization_failure; END IF;
END $$;
