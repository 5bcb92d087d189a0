-- Renews leases as fencelock.extend() does, but by their tokens, and all or none: $1 names, in their order, $2 tokens, $3 the TTL.
-- Returns `unready`, `lost`, or the ms that each lease had left, with commas. A client sends this statement, so it works with
-- every version of the schema.
--
-- extend() itself reads the clock for each lease, so one could expire after others were renewed. Here, the clock is read once,
-- when all rows are locked.
WITH held AS MATERIALIZED (
    SELECT lease.*, k.fence, coalesce(k.until, s.until) AS until, coalesce(k.ttl, s.ttl) AS ttl
    FROM fencelock.enter('200ms'), unnest($1::text[], $2::text[]) WITH ORDINALITY lease (name, token, n)
    LEFT JOIN LATERAL (
        SELECT fence, until, ttl FROM fencelock.lock WHERE length(lease.token) = 26 AND name = lease.name AND token = lease.token
        ORDER BY fence DESC LIMIT 1 FOR NO KEY UPDATE) k ON true
    LEFT JOIN LATERAL (
        SELECT until, ttl FROM fencelock.sharer WHERE length(lease.token) > 26 AND name = lease.name AND token = lease.token
        LIMIT 1 FOR NO KEY UPDATE) s ON true
), verdict AS MATERIALIZED (
    SELECT now, opens, opens IS NOT NULL AND first_end > now AS renews
    FROM (SELECT min(coalesce(until, 0)) AS first_end, fencelock.clock() AS now FROM held) seen,
        fencelock.opens(now, fencelock.pause_for($3::bigint), 0) opens
), owners AS (
    -- A join with `held` could scan the whole table. The lower bound skips the dead rows of earlier grants.
    UPDATE fencelock.lock SET until = greatest(until, now + $3 * 1000), ttl = greatest(ttl, $3), confirmed = opens FROM verdict
    WHERE renews AND name = ANY (ARRAY(SELECT name FROM held WHERE fence IS NOT NULL)) AND fence >= (SELECT min(fence) FROM held)
), sharers AS (
    UPDATE fencelock.sharer SET until = greatest(until, now + $3 * 1000), ttl = greatest(ttl, $3), confirmed = opens FROM verdict
    WHERE renews AND token = ANY (ARRAY(SELECT token FROM held WHERE fence IS NULL))
)
SELECT CASE WHEN opens IS NULL THEN 'unready' WHEN NOT renews THEN 'lost'
    ELSE concat(fencelock.keep($3), (SELECT string_agg(least((until - now) / 1000, ttl)::text, ',' ORDER BY n) FROM held)) END
FROM verdict
