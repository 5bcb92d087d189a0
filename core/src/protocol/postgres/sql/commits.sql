-- Group commit. The calls of a connection run one after another, so each of a burst would wait for the disk alone. Instead,
-- the client has such calls defer that wait, and keeps their replies from its callers until one flush() has made all durable.

-- Lets the call before it, in the same transaction, commit without waiting for the disk. Returns whether that call is now
-- owed a flush(). The session remembers that until its next flush(), which follows in the same batch behind a pooler.
CREATE OR REPLACE FUNCTION fencelock.defer() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('synchronous_commit') = 'off' THEN RETURN false; END IF;
    RETURN set_config('synchronous_commit', 'off', true) || set_config('fencelock.owes_flush', 'on', false) IS NOT NULL;
END $$;

-- Makes this commit, and so all earlier ones, wait for the disk and for a synchronous replica. Returns false if no call is owed
-- that. The server waits only for a transaction that has written. The row is one that nobody else needs, as the wait may be long.
CREATE OR REPLACE FUNCTION fencelock.flush() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE place tid; ignored text;
BEGIN
    IF current_setting('fencelock.owes_flush', true) IS DISTINCT FROM 'on' THEN RETURN false; END IF;
    ignored := set_config('synchronous_commit', 'on', true) || set_config('fencelock.owes_flush', '', false);
    INSERT INTO fencelock.client VALUES (concat('flush ', pg_current_xact_id()), 0, false, 0) RETURNING ctid INTO place;
    DELETE FROM fencelock.client WHERE ctid = place;
    RETURN true;
END $$;
