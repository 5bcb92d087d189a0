-- Lists the locks of fencelock.lock that may be held or awaited, and whose names are like $4 but not like $5. It examines up to
-- $6 rows after the key ($1, $2) and before the name $3, and returns up to $7. The last examined row is among them if it is
-- number $6. A client sends this statement, so it works with every version of the schema.
WITH examined AS (
    -- Each branch can bound its scan of the index, which one condition with OR could not.
    (SELECT * FROM fencelock.lock WHERE (name, fence) > ($1::text, $2::bigint) AND name < $3::text ORDER BY name, fence LIMIT $6::bigint)
    UNION ALL
    (SELECT * FROM fencelock.lock WHERE (name, fence) > ($1, $2) AND $3 IS NULL ORDER BY name, fence LIMIT $6)
)
SELECT * FROM (
    SELECT name, fence,
        (token IS NOT NULL AND until > (SELECT fencelock.clock()) OR waiting > 0 OR sharing > 0)
            AND name LIKE $4::text AND (name LIKE $5::text) IS NOT TRUE AS is_wanted,
        row_number() OVER () = $6 AS is_last
    FROM examined
) page WHERE is_wanted OR is_last LIMIT $7::bigint
