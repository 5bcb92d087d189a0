"""The baseline on PostgreSQL, which is not a lock: each call sends an empty statement."""

import sys

import psycopg
from py_serve import serve


def main() -> None:
    connection = psycopg.connect(sys.argv[1], autocommit=True)

    def empty(_: object) -> None:
        # This calls libpq directly, as psycopg's cursors take longer than the server does.
        connection.pgconn.exec_(b"")

    serve("empty", empty, empty, threads=False)


main()
