"""A transaction that updates one row under a lock, in the place of a pair.

writing_py.py none|statement|inline SYNCHRONOUS_COMMIT URL: the first says where `check` is called.
"""

import os
import sys

import fencelock
import psycopg
from py_serve import serve

UPDATE = "UPDATE invoice SET total = total + 1 WHERE id = 17"
CHECK = "fencelock.check(%(name)s, %(fence)s)"
STATEMENTS = {
    "none": [UPDATE],
    "statement": [UPDATE, f"SELECT {CHECK}"],
    "inline": [f"{UPDATE} AND {CHECK} > 0"],
}


def main() -> None:
    check, synchronous_commit, url = sys.argv[1:]
    name = f"invoice-{os.getpid()}"
    with fencelock.connect(url).lock(name) as lease, psycopg.connect(url) as db:
        db.execute("SELECT set_config('synchronous_commit', %s, false)", [synchronous_commit])
        db.execute("CREATE TABLE IF NOT EXISTS invoice (id integer PRIMARY KEY, total bigint)")
        db.execute("INSERT INTO invoice VALUES (17, 0) ON CONFLICT DO NOTHING")
        db.commit()
        values = {"name": name, "fence": lease.fence}

        def write(_: str) -> None:
            for statement in STATEMENTS[check]:
                db.execute(statement, values)

        serve("writing", write, lambda _: db.commit(), threads=False)


main()
