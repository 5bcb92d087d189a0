"""Compares PostgreSQL's processor time under the last release's schema and under today's.

    .venv/bin/python bench/postgres_schemas.py

It needs `cargo build -p fencelock-testserver` and the Python package, of which a debug build will
do. One client serves both schemas, in shuffled turns. Commits don't wait for the disk.
"""

from __future__ import annotations

import argparse
import itertools
import random
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles

import fencelock
from harness import pinned
from harness.contenders import ROOT
from harness.figures import row, table_header
from harness.postgres.contenders import find_testserver
from harness.postgres.server import PSQL, Postgres

RELEASED = ROOT / "conformance/released"
RELEASE = (RELEASED / "commit").read_text()[:8]
# This role may not migrate, so the client leaves the schema as it is.
GRANTS = """GRANT USAGE ON SCHEMA fencelock TO app;
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA fencelock TO app;"""
EMPTY = """TRUNCATE fencelock.lock, fencelock.sharer, fencelock.waiter, fencelock.client,
    fencelock.boot, fencelock.used, fencelock.tidying;"""
NUMBERS = itertools.count()

Case = Callable[[fencelock.Client], object]
CASES: dict[str, Case] = {
    "a pair with a new name": lambda on: on.lock(f"order-{next(NUMBERS)}").acquire().release(),
    "a pair with the same name": lambda on: on.lock("same").acquire().release(),
    "an attempt at a held lock": lambda on: on.lock("held").try_acquire(),
}


class Database:
    """A database with one schema, and a client that holds the lock `held` in it.

    `schema` is the SQL that installs it. If that is empty, a client installs its own.
    """

    def __init__(self, server: Postgres, schema: str, stack: ExitStack) -> None:
        url = server.new_database()
        if not schema:
            fencelock.connect(url, connect_timeout=60).close()
        sql = f"{schema}; {EMPTY} {GRANTS}"
        subprocess.run([*PSQL, url], input=sql, text=True, stdout=subprocess.DEVNULL, check=True)
        as_app = f"postgres://app@{url.rpartition('@')[2]}"
        self._client = stack.enter_context(fencelock.connect(as_app, connect_timeout=60))
        self._client.lock("warm", ttl=30).acquire().release()
        stack.enter_context(self._client.lock("held", ttl=3600).acquire())
        name = url.rpartition("/")[2]
        pid = server.sql(f"SELECT min(pid) FROM pg_stat_activity WHERE datname = '{name}'")
        self._stat = Path(f"/proc/{pid}/schedstat")

    def cpu_us(self, case: Case, calls: int) -> float:
        """Returns the processor time of the client's session for one call."""
        before = int(self._stat.read_text().split()[0])
        for _ in range(calls):
            case(self._client)
        return (int(self._stat.read_text().split()[0]) - before) / calls / 1e3


def compare(schemas: dict[str, str], rounds: int, calls: int) -> None:
    """Prints each schema's median, and its ratio to the first schema with the quartiles."""
    with ExitStack() as stack:
        server = Postgres(find_testserver(), min(pinned.ALLOWED))
        stack.callback(server.stop)
        server.sql("CREATE ROLE app LOGIN")
        databases = [Database(server, schema, stack) for schema in schemas.values()]
        print(
            server.description(),
            "",
            *table_header("the server's µs for", *schemas),
            sep="\n",
        )
        for description, case in CASES.items():
            times: dict[Database, list[float]] = {database: [] for database in databases}
            for _ in range(rounds):
                for database in random.sample(databases, len(databases)):
                    times[database].append(database.cpu_us(case, calls))
            first, *others = times.values()
            cells = [f"{median(first):.0f}"]
            for own in others:
                low, ratio, high = quantiles(a / b for a, b in zip(own, first, strict=True))
                cells.append(f"{median(own):.0f}: {ratio:.2f} ({low:.2f} to {high:.2f})")
            print(row(description, *cells), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--rounds", type=int, default=31, help="turns of each schema")
    parser.add_argument("--calls", type=int, default=100, help="calls in a turn")
    options = parser.parse_args()
    released = (RELEASED / "stores" / RELEASE / "postgres.sql").read_text()
    compare({RELEASE: released, "today": ""}, options.rounds, options.calls)


if __name__ == "__main__":
    main()
