-- Calls fencelock.reclaim() for several leases: $1 names, in their order, $2 tokens, $3 fences, $4 TTLs, $5 labels, $6 slots.
-- Returns `unready`, or reclaim()'s digit for each. A client sends this statement, so it works with every version of the schema.
WITH RECURSIVE reclaimed (n, answer, is_durable) AS (
    SELECT 0, ''::text, false
    UNION ALL
    SELECT n + 1, step.answer, current_setting('synchronous_commit') = 'on'
    FROM reclaimed, LATERAL (
        SELECT fencelock.reclaim(($1::text[])[n + 1], ($2::text[])[n + 1], ($3::bigint[])[n + 1], ($4::bigint[])[n + 1],
            ($5::text[])[n + 1], ($6::integer[])[n + 1]) AS answer
        WHERE n < cardinality($1::text[]) AND reclaimed.answer <> 'unready' OFFSET 0
    ) step
)
SELECT CASE WHEN bool_or(answer = 'unready') THEN 'unready' ELSE string_agg(answer, '' ORDER BY n) END,
    -- Each call resets this setting, but one long lease must make the commit wait for the disk.
    CASE WHEN bool_or(is_durable) THEN set_config('synchronous_commit', 'on', true) END
FROM reclaimed
