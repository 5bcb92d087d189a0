"""Has the last release's package write the same locks to each backend, and saves them in stores/.

README.md has the command, under "After a release".

Beside each store, BACKEND.facts has what the release's own client reported, with tabs between:

    saved     WALL BOOT               when the store was saved, in µs since 1970 and ns since boot
    free      NAME FENCE              a released lock
    holder    NAME FENCE SLOT LABEL
    waiter    NAME LABEL              in the order of the queue
    done      JOB TICK                a finished job
    periodic  JOB DUE                 a weekly job has run, and is due again then, in ms since 1970
    detached  NAME TEXT               the holder has detached its lease
    fixed     NAME TOKEN              the holder has a fixed expiry, and this owner token
    mark      NAME KEY                the holder has written under this fence mark
"""

from __future__ import annotations

import http.client
import json
import socket
import sqlite3
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import fencelock
import redis
from kazoo.client import KazooClient

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path.insert(0, str(ROOT / "scripts"))
from private_server import private_server  # noqa: E402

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

LOCK_ONCE = "import fencelock, sys\nwith fencelock.connect(sys.argv[1]).lock(sys.argv[2]): pass"

GUARDED_TABLE = """
CREATE TABLE invoice (id integer, total integer);
INSERT INTO invoice VALUES (17, 0);
CREATE CONSTRAINT TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON invoice
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fencelock.guard('exclusive');
"""


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True)


def write_text(file: Path, text: str) -> None:
    """Writes the text without this machine's name, which is a part of each default label."""
    file.write_text(text.replace(f"{socket.gethostname()} pid=", "host pid="))


def write_rows(file: Path, rows: Iterable[Iterable[object]]) -> None:
    write_text(file, "".join("\t".join(map(str, row)) + "\n" for row in rows))


@contextmanager
def holding_locks(url: str, facts: Path) -> Iterator[list[list[str]]]:
    """Keeps the release's client holding and waiting during the block, which saves the store."""
    command = [sys.executable, str(HERE / "hold_locks.py"), url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout
        try:
            rows = json.loads(client.stdout.readline())
            saved = ["saved", time.time_ns() // 1000, time.clock_gettime_ns(time.CLOCK_BOOTTIME)]
            yield rows
        finally:
            client.kill()
    write_rows(facts, [saved, *rows])


def write_old_name(path: str) -> int:
    """Leaves a name that the file's next client deletes as unused, and returns its fence."""
    run(sys.executable, "-c", LOCK_ONCE, f"file:{path}", "tidied")
    with closing(sqlite3.connect(path)) as store, store:
        store.execute("UPDATE lock SET fence = fence - 3600 * 1000000")
        store.execute("DELETE FROM meta WHERE key = 'tidy_due'")
        return int(store.execute("SELECT fence FROM lock").fetchone()[0])


def save_file(folder: Path) -> None:
    (folder / "file.db").unlink(missing_ok=True)
    with tempfile.TemporaryDirectory() as work:
        path = f"{work}/locks.db"
        fence = write_old_name(path)
        with (
            holding_locks(f"file:{path}", folder / "file.facts") as facts,
            closing(sqlite3.connect(path)) as store,
            closing(sqlite3.connect(folder / "file.db")) as copy,
        ):
            assert not store.execute("SELECT 1 FROM lock WHERE name = 'tidied'").fetchall()
            facts.append(["free", "tidied", str(fence)])
            # A backup copies page by page, and includes the write-ahead log.
            store.backup(copy)


def save_redis(folder: Path, name: str = "redis", *settings: str) -> None:
    with private_server("debug", *settings) as url, holding_locks(url, folder / f"{name}.facts"):
        commands = json.loads(run("redis-cli", "-u", url, "EVAL", REDIS_COMMANDS, "0"))
        write_rows(folder / f"{name}.tsv", commands)


def save_evicting_redis(folder: Path) -> None:
    """Saves the keys of a server that may evict, on which clients use the eviction guard."""
    save_redis(folder, "evicting-redis", "--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru")


def save_default_pause(folder: Path) -> None:
    """Saves the key and value of the default pause's memo: during a pause, and after it."""
    key = "fl:c:{0}pause:fl:w"
    with private_server("debug") as url, redis.Redis.from_url(url) as server:
        # A server without the pause's script counts as newly started.
        server.script_flush()
        with ThreadPoolExecutor() as pool:
            locking = pool.submit(run, sys.executable, "-c", LOCK_ONCE, url, "a")
            while not server.exists(key) and not locking.done():
                time.sleep(0.01)
            during = run("redis-cli", "-u", url, "GET", key).strip()
            locking.result()
        after = run("redis-cli", "-u", url, "GET", key).strip()
    assert during != after, "the pause was over before its memo was read"
    write_rows(folder / "default-pause.tsv", [[key, during], [key, after]])


def save_recovery_pause(folder: Path) -> None:
    """Saves the keys and values of the pause's memo, and of the record of a forced release."""
    with private_server("debug") as url, fencelock.connect(f"{url}?recovery_pause=10m") as client:
        with fencelock.connect(url) as holder:
            holder.lock("forced").acquire().detach()
        assert client.force_release("forced")
        keys = ["{0}history:fl:w", "{forced}:fl:f"]
        values = run("redis-cli", "-u", url, "MGET", *keys).splitlines()
    write_rows(folder / "recovery-pause.tsv", zip(keys, values, strict=True))


def save_postgres(folder: Path) -> None:
    with (
        private_server("debug", "postgres") as url,
        holding_locks(url, folder / "postgres.facts") as facts,
    ):
        # This job notes its end in its own transaction; the client's mark is the other way.
        name, fence = next(row[1:3] for row in facts if row[1] == "billing@monday")
        done = f"SELECT fencelock.done('{name}', {fence})"
        run("psql", url, "--no-psqlrc", "--command", GUARDED_TABLE + done)
        facts.append(["done", "billing", "monday"])
        dump = run("pg_dump", url, "--inserts", "--no-owner").splitlines(keepends=True)
        # Lines with a backslash are commands for psql, and only newer servers have this setting.
        kept = [line for line in dump if not line.startswith(("\\", "SET transaction_timeout"))]
        write_text(folder / "postgres.sql", "".join(kept))


def save_zookeeper(folder: Path) -> None:
    """Saves a line for each node: its creating transaction, its kind, its path and its data."""

    def walk(parent: str) -> Iterator[tuple[int, str, str, str]]:
        for child in set(reader.get_children(parent or "/")) - {"zookeeper"}:
            path = f"{parent}/{child}"
            data, stat = reader.get(path)
            kind = "ephemeral" if stat.ephemeralOwner else "persistent"
            yield stat.czxid, kind, path, (data or b"").decode().replace("\n", "\\n")
            yield from walk(path)

    with (
        private_server("debug", "zookeeper") as url,
        holding_locks(url, folder / "zookeeper.facts"),
    ):
        reader = KazooClient(urlsplit(url).netloc)
        reader.start()
        write_rows(folder / "zookeeper.tsv", sorted(walk("")))
        reader.stop()


def save_kubernetes(folder: Path) -> None:
    with (
        private_server("debug", "kubernetes") as url,
        holding_locks(url, folder / "kubernetes.facts"),
    ):
        parts = urlsplit(url)
        files = dict(parse_qsl(parts.query))
        context = ssl.create_default_context(cafile=files["tls_ca"])
        headers = {"Authorization": f"Bearer {Path(files['password_file']).read_text()}"}
        path = f"/apis/coordination.k8s.io/v1/namespaces{parts.path}/leases"
        with closing(http.client.HTTPSConnection(parts.netloc, context=context)) as server:
            server.request("GET", path, headers=headers)
            leases = json.load(server.getresponse())["items"]
    for lease in leases:
        # The server that loads a Lease assigns these.
        for field in ("namespace", "uid", "resourceVersion", "managedFields"):
            del lease["metadata"][field]
    write_text(folder / "kubernetes.json", json.dumps(leases, indent=2) + "\n")


def save_fenced_file(folder: Path) -> None:
    """Saves a list of folders and files, as git would drop the empty folder that has the fence."""
    with tempfile.TemporaryDirectory() as work:
        fencelock.FencedFile(f"{work}/report", fence=1000).replace("old")
        rows = [
            [path.relative_to(work), *([path.read_text()] if path.is_file() else [])]
            for path in sorted(Path(work).rglob("*"))
        ]
    write_rows(folder / "fenced-file.tsv", rows)


STORES = {
    "file": save_file,
    "redis": save_redis,
    "evicting-redis": save_evicting_redis,
    "default-pause": save_default_pause,
    "recovery-pause": save_recovery_pause,
    "postgres": save_postgres,
    "zookeeper": save_zookeeper,
    "kubernetes": save_kubernetes,
    "fenced-file": save_fenced_file,
}


def main(*stores: str) -> None:
    if not stores or set(stores) - set(STORES):
        sys.exit(f"name the stores whose format the release has changed: {' '.join(STORES)}")
    commit = (HERE / "commit").read_text().strip()
    if commit not in Path(fencelock.__file__).parts:
        sys.exit(f"{fencelock.__file__} is not the release's package: see {HERE / 'README.md'}")
    folder = HERE / "stores" / commit[:8]
    folder.mkdir(exist_ok=True)
    for store in stores:
        STORES[store](folder)


if __name__ == "__main__":
    main(*sys.argv[1:])
