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
