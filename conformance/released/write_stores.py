"""Has a release write the same locks to each of its backends, and saves them in stores/RELEASE.

    .venv/bin/python conformance/released/write_stores.py RELEASE…

Beside each store, BACKEND.facts has what the release's own client reported, with tabs between:

    saved   WALL BOOT               when the store was saved, in µs since 1970 and ns since boot
    free    NAME FENCE              a released lock
    holder  NAME FENCE SLOT LABEL
    waiter  NAME LABEL              in the order of the queue
    done    JOB TICK                a finished job
"""

from __future__ import annotations

import json
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path.insert(0, str(ROOT / "scripts"))
from private_server import cargo_build, private_server  # noqa: E402

# Commands, unlike DUMP and RDB files, load into every version of Redis and Valkey.
REDIS_COMMANDS = """
local commands, keys = {}, redis.call('KEYS', '*')
table.sort(keys)
for _, key in ipairs(keys) do
    local kind = redis.call('TYPE', key).ok
    if kind == 'string' then
        table.insert(commands, {'SET', key, redis.call('GET', key)})
    elseif kind == 'hash' then
        local all = redis.call('HGETALL', key)
        for i = 1, #all, 2 do table.insert(commands, {'HSET', key, all[i], all[i + 1]}) end
    else
        local all = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
        for i = 1, #all, 2 do table.insert(commands, {'ZADD', key, all[i + 1], all[i]}) end
    end
    local ttl = redis.call('PTTL', key)
    if ttl >= 0 then table.insert(commands, {'PEXPIRE', key, string.format('%d', ttl)}) end
end
return cjson.encode(commands)
"""

GUARDED_TABLE = """
CREATE TABLE invoice (id integer, total integer);
INSERT INTO invoice VALUES (17, 0);
CREATE CONSTRAINT TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON invoice
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fencelock.guard('exclusive');
"""


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True)


@contextmanager
def holding_locks(python: str, url: str, facts: Path) -> Iterator[list[list[str]]]:
    """Keeps the release's client holding and waiting during the block, which saves the store."""
    command = [python, str(HERE / "hold_locks.py"), url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout
        try:
            rows = json.loads(client.stdout.readline())
            saved = ["saved", time.time_ns() // 1000, time.clock_gettime_ns(time.CLOCK_BOOTTIME)]
            yield rows
        finally:
            client.kill()
    facts.write_text("".join("\t".join(map(str, row)) + "\n" for row in [saved, *rows]))


def save_file(python: str, folder: Path) -> None:
    with (
        tempfile.TemporaryDirectory() as work,
        holding_locks(python, f"file:{work}/locks.db", folder / "file.facts"),
        closing(sqlite3.connect(f"{work}/locks.db")) as store,
        closing(sqlite3.connect(folder / "file.db")) as copy,
    ):
        # A backup copies page by page, and includes the write-ahead log.
        store.backup(copy)


def save_redis(python: str, folder: Path) -> None:
    with private_server("debug") as url, holding_locks(python, url, folder / "redis.facts"):
        commands = json.loads(run("redis-cli", "-u", url, "EVAL", REDIS_COMMANDS, "0"))
        (folder / "redis.tsv").write_text("".join("\t".join(one) + "\n" for one in commands))


def save_postgres(python: str, folder: Path) -> None:
    with (
        private_server("debug", "postgres") as url,
        holding_locks(python, url, folder / "postgres.facts") as facts,
    ):
        # This job notes its end in its own transaction; the client's mark is the other way.
        name, fence = next(row[1:3] for row in facts if row[1] == "billing@monday")
        done = f"SELECT fencelock.done('{name}', {fence})"
        run("psql", url, "--no-psqlrc", "--command", GUARDED_TABLE + done)
        facts.append(["done", "billing", "monday"])
        dump = run("pg_dump", url, "--inserts", "--no-owner").splitlines(keepends=True)
        # Lines with a backslash are commands for psql, and only newer servers have this setting.
        kept = [line for line in dump if not line.startswith(("\\", "SET transaction_timeout"))]
        (folder / "postgres.sql").write_text("".join(kept))


def main() -> None:
    cargo_build("-p", "fencelock-testserver")
    for release in sys.argv[1:]:
        python = run(ROOT / "scripts/build/last-release.sh", release).strip()
        folder = HERE / "stores" / release
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        save_file(python, folder)
        save_redis(python, folder)
        if run("git", "-C", ROOT, "ls-tree", release, "core/src/backend/postgres"):
            save_postgres(python, folder)


if __name__ == "__main__":
    main()
