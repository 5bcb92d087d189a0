import os
from contextlib import suppress

import psycopg
from serving import serve

import fencelock

url = os.environ["DATABASE_URL"]


def request():
    with psycopg.connect(url, autocommit=True) as db:
        # EXAMPLE
        held = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
        assert not db.execute(held).fetchall()


with fencelock.connect(url) as locks:
    serve(request, psycopg.Error, lambda error: error.diag.sqlstate)
