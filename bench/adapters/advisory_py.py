"""PostgreSQL's session-level advisory lock through psycopg, with a connection for each waiter."""

import sys
import zlib

import psycopg
from py_serve import serve

Connection = psycopg.Connection[tuple[object, ...]]


def main() -> None:
    idle: list[Connection] = []

    def connections(count: int) -> None:
        while len(idle) > count:
            idle.pop().close()
        while len(idle) < count:
            idle.append(psycopg.connect(sys.argv[1], autocommit=True))
            # A session's first statements fill its caches, which a pool has done long before.
            release(acquire("warm"))

    def acquire(name: str) -> tuple[Connection, int]:
        connection, key = idle.pop(), zlib.crc32(name.encode())
        connection.execute("SELECT pg_advisory_lock(%s)", [key])
        return connection, key

    def release(held: tuple[Connection, int]) -> None:
        connection, key = held
        connection.execute("SELECT pg_advisory_unlock(%s)", [key])
        idle.append(connection)

    connections(1)
    serve("pg_advisory_lock", acquire, release, connections=connections)


main()
