import os

import psycopg

import fencelock

url = os.environ["DATABASE_URL"]
with fencelock.connect(url) as locks, psycopg.connect(url, autocommit=True) as db:
    # EXAMPLE
    assert not db.execute("SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 17").fetchall()
