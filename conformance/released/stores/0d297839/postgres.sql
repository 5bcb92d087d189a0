--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: fencelock; Type: SCHEMA; Schema: -; Owner: -
--

CREATE SCHEMA fencelock;


--
-- Name: acquire(text, text, bigint, text, bigint, text, boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.acquire(l text, t text, ttl bigint, label text, ticket bigint, client text, push boolean) RETURNS text
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: acquire_each(text[], text[], bigint[], text[], bigint, text, boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.acquire_each(text[], text[], bigint[], text[], bigint, text, boolean) RETURNS text
    LANGUAGE plpgsql
    AS $_$
DECLARE result record;
BEGIN
-- Takes locks in their order, up to the first taken one: $1 names, $2 tokens, $3 TTLs, $4 labels. The first lock joins its
-- queue by $5 to $7, as in fencelock.acquire(). Returns acquire()'s answers with commas, and whether tidy() is due.
-- This is the body of acquire_each(). A client sends it to a schema that lacks that function.
--
-- A caller that does not wait gets all locks or none. Its grants are undone before the commit, while their rows are still
-- locked, so no other call sees them. Rows can't deadlock: all sets have one order, and a renewal locks only taken ones.
WITH RECURSIVE walk (n, was_held, answer, is_durable) AS (
    SELECT 0, true, '0 0'::text, false FROM fencelock.enter('500ms')
    UNION ALL
    SELECT n + 1, step.was_held, step.answer, current_setting('synchronous_commit') = 'on'
    FROM walk, LATERAL (
        SELECT before.was_held, fencelock.acquire(($1::text[])[n + 1], ($2::text[])[n + 1], ($3::bigint[])[n + 1],
            ($4::text[])[n + 1], $5, CASE n WHEN 0 THEN $6::text END, $7) AS answer
        FROM (
            -- A late copy of a request must not undo the grants of its retry. Both lock the first row, and so run one at a time.
            SELECT CASE WHEN $6::text IS NULL
                THEN (fencelock.row(($1::text[])[n + 1], n = 0)).token = ($2::text[])[n + 1]
                    OR length(($2::text[])[n + 1]) > 26 AND (SELECT true FROM fencelock.sharer WHERE token = ($2::text[])[n + 1]) END AS was_held
            WHERE n < cardinality($1::text[]) AND walk.answer ~ '^[0-9]' OFFSET 0
        ) before OFFSET 0
    ) step
), outcome AS (
    SELECT string_agg(answer, ',' ORDER BY n) AS answers, bool_or(is_durable) AS is_durable,
        $6::text IS NULL AND bool_or(answer !~ '^[0-9]') AS has_failed
    FROM walk WHERE n > 0
), undone AS (
    SELECT count(fencelock.release(($1::text[])[n], ($2::text[])[n], split_part(answer, ' ', 1)::bigint)) AS count
    FROM walk WHERE (SELECT has_failed FROM outcome) AND answer ~ '^[0-9]' AND was_held IS NOT TRUE
)
SELECT answers, (SELECT due - fencelock.clock() NOT BETWEEN 0 AND 3600000000 FROM fencelock.tidying WHERE one),
    -- Each call resets this setting, but one long lease must make the commit wait for the disk.
    undone.count, CASE WHEN is_durable THEN set_config('synchronous_commit', 'on', true) END
FROM outcome, undone
INTO result;
RETURN result.answers;
END $_$;


--
-- Name: acquire_set(text[], text[], bigint[], text[], bigint, text, boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.acquire_set(names text[], tokens text[], ttls bigint[], labels text[], ticket bigint, client text, push boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: lock; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE TABLE fencelock.lock (
    name text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    token text COLLATE pg_catalog."C",
    until bigint DEFAULT 0 NOT NULL,
    ttl bigint DEFAULT 0 NOT NULL,
    label text DEFAULT ''::text NOT NULL,
    waiting integer DEFAULT 0 NOT NULL,
    head bigint DEFAULT 0 NOT NULL,
    last bigint DEFAULT 0 NOT NULL,
    sharing integer DEFAULT 0 NOT NULL,
    low bigint DEFAULT 0 NOT NULL,
    reading boolean DEFAULT false NOT NULL,
    forced bigint DEFAULT 0 NOT NULL,
    confirmed bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='2000', vacuum_truncate=off);


--
-- Name: admit(fencelock.lock, fencelock.lock, bigint, text[]); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.admit(INOUT r fencelock.lock, was fencelock.lock, now bigint, mine text[], OUT let integer) RETURNS record
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: adopt(text, text, bigint, text, text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.adopt(l text, t text, ttl bigint, label text, detached text, f bigint) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: cancel(text, text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.cancel(l text, t text) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: check(text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock."check"(lock text, fence bigint) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $_$
DECLARE checked text[] := coalesce(nullif(current_setting('fencelock.checked', true), ''), '{}'); confirmed bigint; ignored text;
    -- The name as clients store it (escaped in statements.rs).
    stored text := replace($1, chr(1), chr(1) || '1');
BEGIN
    SELECT k.confirmed INTO confirmed FROM fencelock.lock k
        WHERE k.name = stored AND k.fence BETWEEN $2 AND $2 AND k.token IS NOT NULL ORDER BY k.fence DESC LIMIT 1 FOR KEY SHARE;
    IF NOT FOUND THEN
        SELECT k.confirmed INTO confirmed FROM fencelock.sharer k
            WHERE k.name = stored AND k.fence BETWEEN $2 AND $2 AND k.until > 0 ORDER BY k.fence DESC LIMIT 1 FOR KEY SHARE;
    END IF;
    IF NOT FOUND THEN
        RAISE SQLSTATE 'FL001' USING MESSAGE = concat('the lock "', coalesce($1, '<NULL>'), '" is not held under fence ',
            coalesce($2::text, '<NULL>')), HINT = CASE
            WHEN $1 IS NULL OR $2 IS NULL THEN 'Pass the name and the fence of a lease, not null.'
            WHEN coalesce((SELECT max(k.fence) FROM fencelock.lock k WHERE k.name = stored), 0) < $2 THEN concat(
                'The database ', quote_ident(current_database()), ' knows no such lease. Check that the client locks in it, that '
                'the name begins with the client''s prefix, and that the lock was acquired before this transaction began.')
            ELSE 'The lease has ended, and another client may have the lock. Roll back, and begin again with a new lease.' END;
    END IF;
    -- During the pause, a later grant to another client may be lost. Only a lease that was renewed since is certainly the last.
    PERFORM FROM fencelock.boot b WHERE b.one AND (b.opens = confirmed OR b.opens <= fencelock.clock());
    IF NOT FOUND THEN
        RAISE SQLSTATE 'FL001' USING MESSAGE = concat('the lock "', $1, '" was not renewed under fence ', $2, ' since the server recovered'),
            HINT = 'Roll back, and try again when the lease is renewed.';
    END IF;
    -- Limit idle time, as a stalled writer would block all other clients.
    IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
        ignored := set_config('idle_in_transaction_session_timeout', '60s', true);
    END IF;
    IF $1 <> ALL (checked) THEN ignored := set_config('fencelock.checked', (checked || $1)::text, true); END IF;
    RETURN $2;
END $_$;


--
-- Name: clock(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.clock() RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT (pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) * 1000000)::bigint
$$;


--
-- Name: confirm(fencelock.lock, text, bigint, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.confirm(INOUT r fencelock.lock, t text, ttl bigint, now bigint, OUT held text) RETURNS record
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: contend(text, text, bigint, text, bigint, text, boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.contend(l text, t text, ttl bigint, label text, ticket bigint, client text, push boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: defer(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.defer() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF current_setting('synchronous_commit') = 'off' THEN RETURN false; END IF;
    RETURN set_config('synchronous_commit', 'off', true) || set_config('fencelock.owes_flush', 'on', false) IS NOT NULL;
END $$;


--
-- Name: done(text, bigint, interval); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.done(lock text, fence bigint, keep interval DEFAULT '7 days'::interval) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $_$
DECLARE now bigint := fencelock.clock(); mark fencelock.lock; stored text := replace($1, chr(1), chr(1) || '1') || ':' || 'done';
BEGIN
    IF keep IS NULL OR keep <= interval '0' THEN
        RAISE SQLSTATE '22023' USING MESSAGE = concat('keep is ', coalesce(keep::text, '<NULL>')),
            HINT = 'Give the time for which the job is remembered.';
    END IF;
    PERFORM fencelock.check($1, $2);
    SELECT * INTO mark FROM fencelock.lock k WHERE k.name = stored ORDER BY k.fence DESC LIMIT 1;
    IF mark.token IS NULL OR mark.until <= now THEN
        -- The newest row of a name counts. A second transaction under this lease conflicts on the same key, whatever its snapshot.
        INSERT INTO fencelock.lock (name, fence, token, until)
            VALUES (stored, greatest($2, mark.fence + 1), 'fl1-done------------------', now + date_part('epoch', keep) * 1000000)
            ON CONFLICT DO NOTHING;
        IF FOUND THEN RETURN $2; END IF;
    END IF;
    RAISE SQLSTATE 'FL004' USING MESSAGE = concat('the job "', $1, '" is done already'), HINT = 'Roll back: its effects are committed.';
END $_$;


--
-- Name: enter(text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.enter(patience text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- With an older snapshot, two rows would be made for one lock.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'fencelock needs READ COMMITTED' USING ERRCODE = 'FL002';
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true), set_config('lock_timeout', patience, true);
END $$;


--
-- Name: entries_read(text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.entries_read(index text) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT pg_catalog.pg_stat_get_xact_tuples_returned(pg_catalog.to_regclass(index))
$$;


--
-- Name: extend(text[], text[], bigint[], bigint[], boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.extend(names text[], tokens text[], fences bigint[], ttls bigint[], skip boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: flush(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.flush() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE place tid; ignored text;
BEGIN
    IF current_setting('fencelock.owes_flush', true) IS DISTINCT FROM 'on' THEN RETURN false; END IF;
    ignored := set_config('synchronous_commit', 'on', true) || set_config('fencelock.owes_flush', '', false);
    INSERT INTO fencelock.client VALUES (concat('flush ', pg_current_xact_id()), 0, false, 0) RETURNING ctid INTO place;
    DELETE FROM fencelock.client WHERE ctid = place;
    RETURN true;
END $$;


--
-- Name: force_release(text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.force_release(l text) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: front(fencelock.lock); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.front(r fencelock.lock) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE cut fencelock.shortcut; tokens text[]; tickets bigint[]; next bigint;
    before bigint := fencelock.entries_read('fencelock.waiter_pkey');
BEGIN
    SELECT * INTO cut FROM fencelock.shortcut WHERE name = r.name AND of_waiters AND since > r.head ORDER BY since DESC LIMIT 1;
    SELECT array_agg(token ORDER BY ticket, token), array_agg(ticket ORDER BY ticket) INTO tokens, tickets FROM (
        SELECT w.* FROM unnest(cut.earlier) t,
            LATERAL (SELECT ticket, token FROM fencelock.waiter WHERE name = r.name AND ticket = t LIMIT 32) w
        UNION ALL (SELECT ticket, token FROM fencelock.waiter WHERE name = r.name AND ticket >= coalesce(cut.since, r.head)
            ORDER BY ticket, token LIMIT 32)
        ORDER BY ticket, token LIMIT 32) first;
    IF fencelock.entries_read('fencelock.waiter_pkey') - before > 16 + coalesce(cardinality(tokens), 0) * 2 THEN
        next := coalesce(tickets[32], r.last + 1);
        PERFORM fencelock.save_shortcut((r.name, true, next,
            ARRAY(SELECT DISTINCT t FROM unnest(tickets) t WHERE t < next ORDER BY t)), cut);
    END IF;
    RETURN coalesce(tokens, '{}');
END $$;


--
-- Name: give(fencelock.lock, text, bigint, text, integer, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.give(INOUT r fencelock.lock, t text, ttl bigint, label text, slot integer, now bigint) RETURNS fencelock.lock
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: give_all(text[], text[], bigint[], text[], tid[], bigint[], bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.give_all(names text[], tokens text[], ttls bigint[], labels text[], places tid[], INOUT fences bigint[], now bigint) RETURNS bigint[]
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: guard(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.guard() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE checked text[] := coalesce(nullif(current_setting('fencelock.checked', true), ''), '{}'); wanted text[]; name text;
BEGIN
    IF TG_NARGS = 1 THEN
        wanted := ARRAY[TG_ARGV[0]];
    ELSIF TG_NARGS = 2 AND TG_LEVEL = 'ROW' THEN
        EXECUTE concat('SELECT ARRAY[$1 || ($2).', quote_ident(TG_ARGV[1]), '::text, $1 || ($3).', quote_ident(TG_ARGV[1]), '::text]')
            INTO wanted USING TG_ARGV[0], CASE TG_OP WHEN 'INSERT' THEN NEW ELSE OLD END, CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
    ELSE
        RAISE SQLSTATE 'FL003' USING MESSAGE = concat('the trigger ', TG_NAME, ' on ', TG_TABLE_NAME, ' names no lock for this statement'),
            HINT = 'Write fencelock.guard(''name''), or for each row fencelock.guard(''prefix'', ''column'').';
    END IF;
    FOREACH name IN ARRAY wanted LOOP
        IF (name = ANY (checked)) IS NOT TRUE THEN
            RAISE SQLSTATE 'FL003' USING
                MESSAGE = concat('the table ', TG_TABLE_NAME, ' was written without the lock "', coalesce(name, '<NULL>'), '"'),
                HINT = 'Take the lock, and call fencelock.check(name, fence) in the same transaction.';
        END IF;
    END LOOP;
    -- Return the row, so that a BEFORE trigger lets the change through.
    RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
END $_$;


--
-- Name: hand_on(text, text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.hand_on(l text, t text, f bigint) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: hear(text, boolean, bigint, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.hear(client text, push boolean, ttl bigint, now bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE span bigint := least(greatest(ttl, 3000), 30000) * 1000; place tid; noted bigint;
BEGIN
    SELECT ctid, heard INTO place, noted FROM fencelock.client c WHERE id BETWEEN client AND client ORDER BY id DESC LIMIT 1;
    IF noted BETWEEN now + span * 9 / 10 AND now + 30000000 THEN RETURN; END IF;
    UPDATE fencelock.client SET heard = least(greatest(heard, now + span), now + 30000000) WHERE ctid = place;
    IF FOUND THEN RETURN; END IF;
    INSERT INTO fencelock.client AS c VALUES (client, now + span, push, pg_backend_pid())
        ON CONFLICT (id) DO UPDATE SET heard = least(greatest(c.heard, excluded.heard), now + 30000000);
END $$;


--
-- Name: inspect(text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.inspect(l text) RETURNS TABLE(waiters integer, id text, fence bigint, ttl bigint, remaining bigint, slot integer, label text)
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: is_stuck(text, text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.is_stuck(l text, t text, f bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF length(t) = 26 THEN
        PERFORM FROM fencelock.lock WHERE name = l AND fence = f FOR NO KEY UPDATE SKIP LOCKED;
        RETURN NOT FOUND AND EXISTS (SELECT FROM fencelock.lock WHERE name = l AND fence = f);
    END IF;
    PERFORM FROM fencelock.sharer WHERE token = t FOR NO KEY UPDATE SKIP LOCKED;
    RETURN NOT FOUND AND EXISTS (SELECT FROM fencelock.sharer WHERE token = t);
END $$;


--
-- Name: keep(bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.keep(ttl bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF ttl > coalesce((SELECT brief FROM fencelock.boot WHERE one), 0) THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
END $$;


--
-- Name: may_mint(fencelock.lock); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.may_mint(was fencelock.lock) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM fencelock.lock WHERE name = was.name AND fence = was.fence FOR UPDATE SKIP LOCKED;
    RETURN FOUND;
END $$;


--
-- Name: may_notify(integer); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.may_notify(sent integer) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT pg_catalog.pg_notification_queue_usage()
        + sent / 2.0 / coalesce(pg_catalog.current_setting('max_notify_queue_pages', true)::integer, 1048576) < 0.9
$$;


--
-- Name: names(text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.names(after text) RETURNS TABLE(name text, in_use boolean)
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE now bigint := fencelock.clock();
BEGIN
    RETURN QUERY SELECT k.name, bool_or(k.token IS NOT NULL AND k.until > now OR k.waiting > 0 OR k.sharing > 0)
        FROM fencelock.lock k WHERE k.name > after GROUP BY k.name ORDER BY k.name LIMIT 2000;
END $$;


--
-- Name: opens(bigint, bigint, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.opens(now bigint, ttl bigint, ahead bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE b fencelock.boot;
BEGIN
    SELECT * INTO b FROM fencelock.boot WHERE one;
    IF NOT FOUND OR b.marked NOT BETWEEN now + ahead * 1000 AND now + 90000000 OR b.longest < fencelock.pause_for(ttl)
        OR b.opens > now + b.longest * 1000 THEN
        RETURN NULL;
    END IF;
    RETURN CASE WHEN b.opens > now THEN b.opens ELSE 0 END;
END $$;


--
-- Name: pause_for(bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.pause_for(ttl bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN ttl > 86400000 THEN 0 ELSE least(ttl, 30000) END
$$;


--
-- Name: pauses(bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.pauses(now bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN coalesce((SELECT opens > now FROM fencelock.boot WHERE one), true);
END $$;


--
-- Name: poll(text, text[], bigint[], text, boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.poll(l text, tokens text[], ttls bigint[], client text, push boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: reclaim(text, text, bigint, bigint, text, integer); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.reclaim(l text, t text, f bigint, ttl bigint, label text, slot integer) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: release(text, text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.release(l text, t text, f bigint) RETURNS text
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: release_each(text[], text[], bigint[]); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.release_each(text[], text[], bigint[]) RETURNS text
    LANGUAGE plpgsql
    AS $_$
DECLARE result record;
BEGIN
-- Calls fencelock.release() for several leases: $1 names, in their order, $2 tokens, $3 fences. Returns release()'s digit for
-- each, or 3 if its row stayed locked. This is the body of release_each(). A client sends it to a schema that lacks that function.
--
-- A wait for a row would fail all releases when it times out. So a locked row is polled, for 100 ms in all, and then skipped.
-- The row of a lock with waiters is often locked for a moment, and its release must not need a second request.
WITH RECURSIVE released (n, polls, answer, is_durable) AS (
    SELECT 0, 0, ''::text, false FROM fencelock.enter('500ms')
    UNION ALL
    SELECT n + (step.answer <> '')::integer, polls + (step.answer = '')::integer, step.answer,
        current_setting('synchronous_commit') = 'on'
    FROM released, LATERAL (
        SELECT CASE
            -- The first 26 characters of a sharer's token stand for the lock's own row.
            WHEN NOT fencelock.is_stuck(l, left(t, 26), (SELECT fence FROM fencelock.lock WHERE name = l ORDER BY fence DESC LIMIT 1))
                AND (length(t) = 26 OR NOT fencelock.is_stuck(l, t, f)) THEN fencelock.release(l, t, f)
            WHEN polls < 50 THEN pg_sleep(0.002)::text
            ELSE '3' END AS answer
        FROM (SELECT ($1::text[])[n + 1], ($2::text[])[n + 1], ($3::bigint[])[n + 1] OFFSET 0) lease (l, t, f)
        WHERE n < cardinality($1::text[]) OFFSET 0
    ) step
)
SELECT string_agg(answer, '' ORDER BY n) AS digits,
    -- Each call resets this setting, but one long lease must make the commit wait for the disk.
    CASE WHEN bool_or(is_durable) THEN set_config('synchronous_commit', 'on', true) END
FROM released
INTO result;
RETURN result.digits;
END $_$;


--
-- Name: release_set(text[], text[], bigint[]); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.release_set(names text[], tokens text[], fences bigint[]) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: remaining(fencelock.lock, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.remaining(r fencelock.lock, now bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: room(fencelock.lock, text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.room(INOUT r fencelock.lock, t text, now bigint, OUT slot integer) RETURNS record
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: row(text, boolean); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock."row"(l text, make boolean) RETURNS fencelock.lock
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: save(fencelock.lock, fencelock.lock); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.save(r fencelock.lock, was fencelock.lock) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF r IS NOT DISTINCT FROM was THEN RETURN; END IF;
    UPDATE fencelock.lock SET fence = r.fence, token = r.token, until = r.until, ttl = r.ttl, label = r.label,
        waiting = r.waiting, head = r.head, last = r.last, sharing = r.sharing, low = r.low, reading = r.reading,
        forced = r.forced, confirmed = r.confirmed
        WHERE ctid = (SELECT ctid FROM fencelock.lock WHERE name = was.name AND fence BETWEEN was.fence AND was.fence
            ORDER BY fence DESC LIMIT 1);
END $$;


--
-- Name: shortcut; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE UNLOGGED TABLE fencelock.shortcut (
    name text NOT NULL COLLATE pg_catalog."C",
    of_waiters boolean NOT NULL,
    since bigint NOT NULL,
    earlier bigint[] NOT NULL
)
WITH (vacuum_truncate=off);


--
-- Name: save_shortcut(fencelock.shortcut, fencelock.shortcut); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.save_shortcut(cut fencelock.shortcut, was fencelock.shortcut) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF cut IS NOT DISTINCT FROM was THEN RETURN; END IF;
    DELETE FROM fencelock.shortcut WHERE name = was.name AND of_waiters = was.of_waiters AND since = was.since;
    INSERT INTO fencelock.shortcut SELECT cut.* ON CONFLICT DO NOTHING;
END $$;


--
-- Name: shared_until(fencelock.lock, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.shared_until(r fencelock.lock, now bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: sharer; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE TABLE fencelock.sharer (
    name text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    token text NOT NULL COLLATE pg_catalog."C",
    slot integer NOT NULL,
    until bigint NOT NULL,
    ttl bigint NOT NULL,
    label text NOT NULL,
    confirmed bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='2000', vacuum_truncate=off);


--
-- Name: sharer_at(text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.sharer_at(l text, f bigint) RETURNS SETOF fencelock.sharer
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM fencelock.sharer WHERE name = l AND fence BETWEEN f AND f ORDER BY fence DESC LIMIT 1
$$;


--
-- Name: sharers(fencelock.lock); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.sharers(r fencelock.lock) RETURNS fencelock.sharer[]
    LANGUAGE plpgsql
    AS $$
DECLARE cut fencelock.shortcut; sharers fencelock.sharer[]; before bigint := fencelock.entries_read('fencelock.sharer_pkey');
BEGIN
    SELECT * INTO cut FROM fencelock.shortcut WHERE name = r.name AND NOT of_waiters AND since > r.low ORDER BY since DESC LIMIT 1;
    sharers := ARRAY(SELECT s FROM fencelock.sharer s WHERE name = r.name AND fence >= coalesce(cut.since, r.low));
    IF cut.earlier <> '{}' THEN
        sharers := sharers || ARRAY(SELECT s FROM unnest(cut.earlier) f, fencelock.sharer_at(r.name, f) s WHERE f >= r.low);
    END IF;
    IF fencelock.entries_read('fencelock.sharer_pkey') - before > 16 + cardinality(sharers) * 5 / 4 THEN
        PERFORM fencelock.save_shortcut((r.name, false, r.fence + 1, ARRAY(SELECT fence FROM unnest(sharers) ORDER BY fence)), cut);
    END IF;
    RETURN sharers;
END $$;


--
-- Name: slots(text); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.slots(token text) RETURNS integer
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN CASE substr(token, 28) WHEN '' THEN NULL WHEN 'r' THEN 0 ELSE substr(token, 28)::integer END;
END $$;


--
-- Name: sweep(fencelock.lock, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.sweep(INOUT r fencelock.lock, now bigint) RETURNS fencelock.lock
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: tidy(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.tidy() RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: timeline(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.timeline() RETURNS text
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF to_regproc('aurora_version') IS NOT NULL THEN RETURN 'aurora'; END IF;
    RETURN left(pg_walfile_name(pg_current_wal_insert_lsn()), 8);
END $$;


--
-- Name: use(bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.use(ttl bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: vacate(fencelock.lock, text, bigint); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.vacate(INOUT r fencelock.lock, t text, now bigint, OUT held boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: vacate_owners(tid[]); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.vacate_owners(places tid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE changed integer;
BEGIN
    UPDATE fencelock.lock SET token = NULL
        WHERE ctid = ANY (ARRAY(SELECT ctid FROM fencelock.lock WHERE ctid = ANY (places) FOR NO KEY UPDATE SKIP LOCKED));
    GET DIAGNOSTICS changed = ROW_COUNT;
    IF changed < cardinality(places) THEN RAISE serialization_failure; END IF;
END $$;


--
-- Name: vacate_sharers(tid[], bigint[], tid[]); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.vacate_sharers(sharers tid[], fences bigint[], places tid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: version(); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.version(OUT version integer, OUT oldest integer) RETURNS record
    LANGUAGE sql
    AS $$SELECT 7, 1$$;


--
-- Name: waiters(text, integer); Type: FUNCTION; Schema: fencelock; Owner: -
--

CREATE FUNCTION fencelock.waiters(l text, most integer) RETURNS TABLE(id text, label text, ticket bigint)
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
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


--
-- Name: boot; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE UNLOGGED TABLE fencelock.boot (
    one boolean DEFAULT true NOT NULL,
    opens bigint NOT NULL,
    marked bigint NOT NULL,
    longest bigint NOT NULL,
    brief bigint NOT NULL,
    CONSTRAINT boot_one_check CHECK (one)
)
WITH (fillfactor='10', vacuum_truncate=off);


--
-- Name: client; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE TABLE fencelock.client (
    id text NOT NULL COLLATE pg_catalog."C",
    heard bigint NOT NULL,
    push boolean NOT NULL,
    pid integer NOT NULL
)
WITH (fillfactor='50', vacuum_truncate=off);


--
-- Name: tidying; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE TABLE fencelock.tidying (
    one boolean DEFAULT true NOT NULL,
    due bigint NOT NULL,
    after text NOT NULL COLLATE pg_catalog."C",
    floor bigint NOT NULL,
    CONSTRAINT tidying_one_check CHECK (one)
)
WITH (fillfactor='10', vacuum_truncate=off);


--
-- Name: used; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE TABLE fencelock.used (
    one boolean DEFAULT true NOT NULL,
    until bigint NOT NULL,
    longest bigint NOT NULL,
    timeline text NOT NULL,
    CONSTRAINT used_one_check CHECK (one)
)
WITH (fillfactor='10', vacuum_truncate=off);


--
-- Name: waiter; Type: TABLE; Schema: fencelock; Owner: -
--

CREATE TABLE fencelock.waiter (
    name text NOT NULL COLLATE pg_catalog."C",
    ticket bigint NOT NULL,
    token text NOT NULL COLLATE pg_catalog."C",
    ttl bigint NOT NULL,
    client text NOT NULL COLLATE pg_catalog."C",
    label text NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='2000', vacuum_truncate=off);


--
-- Name: invoice; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.invoice (
    id integer,
    total integer
);


--
-- Data for Name: boot; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.boot VALUES (true, 0, 1799498384978160, 30000, 30000);


--
-- Data for Name: client; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.client VALUES ('UMdI_edCs8FWXMCRaZS3FA', 1799498354988242, true, 9282);


--
-- Data for Name: lock; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.lock VALUES ('free', 1799498324971775, NULL, 1799498334971775, 10000, 'host pid=9276', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('{tenant}:free', 1799498324974355, NULL, 1799498334974355, 10000, 'host pid=9276', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('free:{}', 1799498324975478, NULL, 1799498334975478, 10000, 'host pid=9276', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('frei-ü', 1799498324976739, NULL, 1799498334976739, 10000, 'host pid=9276', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('exclusive', 1799498324978344, 'fl1-l5zTa80B6o-JYOymaVWs3B', 1799501924978344, 3600000, 'old holder', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('billing@monday', 1799498324979813, 'fl1-jAvuskRjjcoLwLp5BypAjC', 1799501924979813, 3600000, 'old holder', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('a/b%ü', 1799498324980468, 'fl1-NlUKxO7Cne1vUCpEYoIi5B', 1799501924980468, 3600000, 'old holder', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('cart1', 1799498324981797, 'fl1-0Jde91h5PoYQhVYcf08F4D', 1799501924981797, 3600000, 'old set', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('cart2', 1799498324981797, 'fl1-yguWXarMritb07VVwqPQ3C', 1799501924981797, 3600000, 'old set', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('queue', 1799498324979088, 'fl1-wuyby0HcWRcNTmKY-1IjiD', 1799501924979088, 3600000, 'old holder', 2, 1799498324988242, 1799498325003769, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('readers', 1799498325009326, NULL, 0, 0, '', 0, 0, 0, 2, 1799498325005757, true, 0, 0);
INSERT INTO fencelock.lock VALUES ('slots', 1799498325011192, NULL, 0, 0, '', 0, 0, 0, 2, 1799498325007583, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('reader', 1799498325013225, NULL, 0, 0, '', 0, 0, 0, 1, 1799498325013225, true, 0, 0);
INSERT INTO fencelock.lock VALUES ('report@monday:done', 1799498325015607, 'fl1-wXPllTV6bjyPUwGNJWo1AA', 1800103125014607, 604799999, 'host pid=9276', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('report@monday', 1799498325014250, NULL, 1799498335014250, 10000, 'host pid=9276', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('cleanup:every:done', 1799498325019256, 'fl1-JMf5H7CdfQQ_pu8QOSGjGB', 1803299925019256, 3801600000, 'every=604800000 due=1800103125017 old host', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('cleanup', 1799498325017602, NULL, 1799498335017602, 10000, 'old host', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('detached', 1799498325021470, 'fl1-3Wr96s4I6fOOpuVeu0kxQA', 1799501925022867, 3600000, 'old holder', 0, 0, 0, 0, 0, false, 0, 0);
INSERT INTO fencelock.lock VALUES ('billing@monday:done', 1799498324979813, 'fl1-done------------------', 1800103125062732, 0, '', 0, 0, 0, 0, 0, false, 0, 0);


--
-- Data for Name: sharer; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.sharer VALUES ('readers', 1799498325005757, 'fl1-rkg5SISGuIjzsR994SMOQD:r', 0, 1799501925005757, 3600000, 'first', 0);
INSERT INTO fencelock.sharer VALUES ('slots', 1799498325007583, 'fl1-ifiS4TW6B-LZAPmnekuHCC:3', 0, 1799501925007583, 3600000, 'first', 0);
INSERT INTO fencelock.sharer VALUES ('readers', 1799498325009326, 'fl1-IdtfK7GDXBpTSwoWvSw7kD:r', 0, 1799501925009326, 3600000, 'second', 0);
INSERT INTO fencelock.sharer VALUES ('slots', 1799498325011192, 'fl1-W0fo0jrjf_LGbktnrTHkcB:3', 1, 1799501925011192, 3600000, 'second', 0);
INSERT INTO fencelock.sharer VALUES ('reader', 1799498325013225, 'fl1-H1AW3XsYDK5rd8GyK2Y7CA:r', 0, 1799501925013225, 3600000, 'alone', 0);


--
-- Data for Name: shortcut; Type: TABLE DATA; Schema: fencelock; Owner: -
--



--
-- Data for Name: tidying; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.tidying VALUES (true, 1799501924970547, '', 0);


--
-- Data for Name: used; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.used VALUES (true, 1799498384978160, 30000, '00000001');


--
-- Data for Name: waiter; Type: TABLE DATA; Schema: fencelock; Owner: -
--

INSERT INTO fencelock.waiter VALUES ('queue', 1799498324988242, 'fl1-qi8aLoTwC2zfjmMezjVfnB', 3600000, 'UMdI_edCs8FWXMCRaZS3FA', 'first waiter');
INSERT INTO fencelock.waiter VALUES ('queue', 1799498325003769, 'fl1-0kQzfffkwJKVNXPoDH999B', 3600000, 'UMdI_edCs8FWXMCRaZS3FA', 'second waiter');


--
-- Data for Name: invoice; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.invoice VALUES (17, 0);


--
-- Name: boot boot_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.boot
    ADD CONSTRAINT boot_pkey PRIMARY KEY (one);


--
-- Name: client client_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.client
    ADD CONSTRAINT client_pkey PRIMARY KEY (id);


--
-- Name: lock lock_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.lock
    ADD CONSTRAINT lock_pkey PRIMARY KEY (name, fence);


--
-- Name: sharer sharer_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.sharer
    ADD CONSTRAINT sharer_pkey PRIMARY KEY (name, fence);


--
-- Name: sharer sharer_token_key; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.sharer
    ADD CONSTRAINT sharer_token_key UNIQUE (token);


--
-- Name: shortcut shortcut_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.shortcut
    ADD CONSTRAINT shortcut_pkey PRIMARY KEY (name, of_waiters, since);


--
-- Name: tidying tidying_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.tidying
    ADD CONSTRAINT tidying_pkey PRIMARY KEY (one);


--
-- Name: used used_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.used
    ADD CONSTRAINT used_pkey PRIMARY KEY (one);


--
-- Name: waiter waiter_pkey; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.waiter
    ADD CONSTRAINT waiter_pkey PRIMARY KEY (name, ticket, token);


--
-- Name: waiter waiter_token_key; Type: CONSTRAINT; Schema: fencelock; Owner: -
--

ALTER TABLE ONLY fencelock.waiter
    ADD CONSTRAINT waiter_token_key UNIQUE (token);


--
-- Name: invoice guard; Type: TRIGGER; Schema: public; Owner: -
--

CREATE CONSTRAINT TRIGGER guard AFTER INSERT OR DELETE OR UPDATE ON public.invoice DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fencelock.guard('exclusive');


--
-- PostgreSQL database dump complete
--


