-- While a long transaction is open, the server keeps every dead row, and a scan has to step over each. Two rules keep the
-- cost of a call the same meanwhile:
-- * A row that is often updated is read by a backward scan, which meets its newest version first. `key BETWEEN x AND x`
--   is written for `key = x`, with which the planner would ignore the order.
-- * A scan for sharers or waiters that has met many dead rows leaves a shortcut past them for the next scan.

-- Returns the sharer with this fence. The planner inlines this.
CREATE OR REPLACE FUNCTION fencelock.sharer_at(l text, f bigint) RETURNS SETOF fencelock.sharer LANGUAGE sql STABLE AS $$
    SELECT * FROM fencelock.sharer WHERE name = l AND fence BETWEEN f AND f ORDER BY fence DESC LIMIT 1
$$;

-- Counts the entries that this session has read in an index, also those of dead rows. The planner inlines this.
CREATE OR REPLACE FUNCTION fencelock.entries_read(index text) RETURNS bigint LANGUAGE sql AS $$
    SELECT pg_catalog.pg_stat_get_xact_tuples_returned(pg_catalog.to_regclass(index))
$$;

-- Stores `cut`, a hint that lets the next scan skip dead rows, in place of the previous hint `was` (null if none).
CREATE OR REPLACE FUNCTION fencelock.save_shortcut(cut fencelock.shortcut, was fencelock.shortcut) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF cut IS NOT DISTINCT FROM was THEN RETURN; END IF;
    DELETE FROM fencelock.shortcut WHERE name = was.name AND of_waiters = was.of_waiters AND since = was.since;
    INSERT INTO fencelock.shortcut SELECT cut.* ON CONFLICT DO NOTHING;
END $$;

-- Returns all sharers of a lock, also those whose time is over.
CREATE OR REPLACE FUNCTION fencelock.sharers(r fencelock.lock) RETURNS fencelock.sharer[] LANGUAGE plpgsql AS $$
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

-- Returns the tokens of the first waiters. The rank of those behind them does not matter.
CREATE OR REPLACE FUNCTION fencelock.front(r fencelock.lock) RETURNS text[] LANGUAGE plpgsql AS $$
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
