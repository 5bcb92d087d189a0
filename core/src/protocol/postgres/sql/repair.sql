-- Repairs a damaged schema. The tables in `lost` were just recreated, and are empty.

-- A new index locks its table. Clients must not queue up behind that while it waits for a long transaction.
patience := current_setting('lock_timeout');
PERFORM set_config('lock_timeout', '400ms', true);
FOR part IN SELECT * FROM jsonb_to_recordset(missing) m (kind text, name text, relation text, type text, columns text)
    WHERE kind = 'index'
LOOP
    EXECUTE concat('LOCK fencelock.', part.relation, '; DELETE FROM fencelock.', part.relation, ' WHERE ctid IN (SELECT ctid FROM (',
        'SELECT ctid, row_number() OVER (PARTITION BY ', part.columns, ' ORDER BY ctid DESC) FROM fencelock.', part.relation,
        ') copies WHERE row_number > 1)');
    EXECUTE concat('ALTER TABLE fencelock.', part.relation, ' ADD CONSTRAINT ', part.name,
        CASE part.type WHEN 'p' THEN ' PRIMARY KEY (' ELSE ' UNIQUE (' END, part.columns, ')');
END LOOP;
PERFORM set_config('lock_timeout', patience, true);

IF 'used' = ANY (lost) THEN
    INSERT INTO fencelock.used SELECT true, marked, longest, fencelock.timeline() FROM fencelock.boot;
    -- Without the copy in `boot`, any lease may be valid, so assume the longest pause.
    INSERT INTO fencelock.used VALUES (true, 0, 30000, '') ON CONFLICT DO NOTHING;
END IF;
-- A replica that misses the first use() still has to see that it is on another timeline.
INSERT INTO fencelock.used VALUES (true, 0, 0, fencelock.timeline()) ON CONFLICT DO NOTHING;

IF 'tidying' = ANY (lost) THEN
    -- tidy() deletes only locks whose fence is an hour old.
    INSERT INTO fencelock.tidying SELECT true, 0, '', greatest(max(fence), fencelock.clock() - 3600000000) FROM fencelock.lock;
END IF;

IF lost && '{lock,sharer}' THEN
    -- Leases are lost, as after a fail-over. So the server pauses, and has the holders reclaim them now.
    UPDATE fencelock.used SET timeline = '';
    DELETE FROM fencelock.boot;
    DELETE FROM fencelock.shortcut;
    IF fencelock.may_notify(0) THEN PERFORM pg_notify('fl_forced', 'R'); END IF;
END IF;
IF 'lock' = ANY (lost) THEN
    INSERT INTO fencelock.lock (name, fence, sharing, low, reading)
        SELECT name, max(fence), count(*), min(fence), bool_or(fencelock.slots(token) = 0 AND until > 0)
        FROM fencelock.sharer GROUP BY name;
    -- Waiters join again, with their tickets.
    DELETE FROM fencelock.waiter;
    RAISE WARNING 'the table fencelock.lock was missing, and the notes of finished jobs are lost with it';
END IF;
IF 'sharer' = ANY (lost) THEN UPDATE fencelock.lock SET sharing = 0 WHERE sharing > 0; END IF;
IF 'waiter' = ANY (lost) THEN UPDATE fencelock.lock SET waiting = 0 WHERE waiting > 0; END IF;
