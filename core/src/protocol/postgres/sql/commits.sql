-- Group commit. The calls of a connection run one after another, so each of a burst would wait for the disk alone. Instead,
-- the client has such calls defer that wait, and keeps their replies from its callers until one flush() has made all durable.

-- Lets the call before it, in the same transaction, commit without waiting for the disk. Returns whether that call is now
-- owed a flush(). A call that tells a waiter of a long lease is never deferred, as that waiter doesn't wait for the flush.
CREATE OR REPLACE FUNCTION fencelock.defer() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('synchronous_commit') = 'off' OR current_setting('fencelock.told_waiter', true) = 'on' THEN
        RETURN false;
    END IF;
    RETURN set_config('synchronous_commit', 'off', true) IS NOT NULL;
END $$;

-- Makes this commit, and so all earlier ones, wait for the disk and for a synchronous replica. The server waits only for a
-- transaction that has written. The row is one that nobody else needs, as the wait may be long.
CREATE OR REPLACE FUNCTION fencelock.flush() RETURNS void LANGUAGE plpgsql AS $$
DECLARE place tid; ignored text := set_config('synchronous_commit', 'on', true);
BEGIN
    INSERT INTO fencelock.client VALUES (concat('flush ', pg_current_xact_id()), 0, false, 0) RETURNING ctid INTO place;
    DELETE FROM fencelock.client WHERE ctid = place;
END $$;
