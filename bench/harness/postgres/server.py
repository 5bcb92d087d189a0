"""A private PostgreSQL on one core."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import pinned

DURABILITY = ("fsync", "synchronous_commit", "full_page_writes")
PSQL = [
    str(Path(os.environ.get("FENCELOCK_POSTGRES_BIN", "")) / "psql"),
    *("-XAtq", "-v", "ON_ERROR_STOP=1"),
]


class Postgres:
    def __init__(self, testserver: Path, core: int) -> None:
        self._process = pinned.start([str(testserver), "postgres"], core, stderr=2)
        assert self._process.stdout
        self._url = self._process.stdout.readline().decode().strip()
        if not self._url:
            raise RuntimeError(f"{testserver} started no PostgreSQL")
        self._databases = 0
        self._data = Path(self.sql("SHOW data_directory"))
        self._postmaster = (self._data / "postmaster.pid").read_text().split()[0]

    def sql(self, *statements: str) -> str:
        command = [*PSQL, self._url, *(f"--command={statement}" for statement in statements)]
        return subprocess.check_output(command, text=True).strip()

    def new_database(self) -> str:
        """Returns a new database's URL. Contenders can't share one: NOTIFY wakes all listeners."""
        self._databases += 1
        self.sql(f"CREATE DATABASE bench{self._databases}")
        return f"{self._url.rpartition('/')[0]}/bench{self._databases}"

    @contextmanager
    def open_transaction(self, url: str) -> Iterator[None]:
        """Keeps a snapshot of that database, as a dump does."""
        pipe = subprocess.PIPE
        with subprocess.Popen([*PSQL, url], stdin=pipe, stdout=pipe, text=True) as psql:
            print("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1;", file=psql.stdin, flush=True)
            if not psql.stdout or psql.stdout.readline() != "1\n":
                raise RuntimeError("psql began no transaction")
            yield

    def make_durable(self) -> None:
        """Undoes the test server's `fsync=off`."""
        self.sql(*(f"ALTER SYSTEM SET {setting} = on" for setting in DURABILITY))
        self.sql("SELECT pg_reload_conf()", "CHECKPOINT")
        # Flush earlier writes now, or they would compete with the measured commits.
        subprocess.run(["sync", "--file-system", self._data], check=True)
        for setting in DURABILITY:
            if self.sql(f"SHOW {setting}") != "on":
                raise RuntimeError(f"PostgreSQL's {setting} is not on")

    def description(self) -> str:
        version = self.sql("SHOW server_version").split()[0]
        shown = (*DURABILITY[:2], "shared_buffers")
        settings = ", ".join(f"`{name}={self.sql(f'SHOW {name}')}`" for name in shown)
        kind = subprocess.check_output(["df", "--output=fstype", self._data], text=True).split()[-1]
        return f"PostgreSQL {version} on {kind} ({settings})"

    def cpu_seconds(self) -> float:
        """Returns the CPU time of all server processes, including those that have exited."""
        ticks = 0
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with suppress(FileNotFoundError, ProcessLookupError):
                fields = stat.read_text().rpartition(")")[2].split()
                if self._postmaster in (stat.parent.name, fields[1]):
                    ticks += sum(map(int, fields[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def stop(self) -> None:
        """Closes the test server's stdin, so that it stops PostgreSQL and removes the files."""
        self._process.communicate()
