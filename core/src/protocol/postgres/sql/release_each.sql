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
