-- Functions that a program calls in its own transactions. They need no permission for the tables.

-- Either nobody else gets the lock before this transaction ends, or this raises FL001 and the transaction can't commit.
CREATE OR REPLACE FUNCTION fencelock.check(lock text, fence bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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
END $$;

-- Checks the lock `job@tick`, and marks the job as done if and only if this transaction commits. Raises FL004 if it was done.
CREATE OR REPLACE FUNCTION fencelock.done(lock text, fence bigint, keep interval DEFAULT '7 days') RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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
END $$;

-- A deferred constraint trigger with this function refuses a commit without check(): FL003.
-- guard('name') requires that lock. guard('prefix', 'column') requires the lock named by the prefix and the row's value.
CREATE OR REPLACE FUNCTION fencelock.guard() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
END $$;
