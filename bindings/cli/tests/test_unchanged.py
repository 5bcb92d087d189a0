"""Read-only commands leave every store unchanged."""

import json
import os
import shutil
import socket
import sqlite3
import struct
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from metrics import server
from screen import Screen
from shell import HANG_LIMIT, PROGRAM, Terminal, doctor_errors, eventually, fencelock, holds


@contextmanager
def exporter(url: str) -> Iterator[str]:
    command = [PROGRAM, "exporter", "--listen", "127.0.0.1:0", "--url", url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def scrape(address: str) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(address, timeout=HANG_LIMIT) as response:
        return str(response.read().decode())


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def psql(url: str, sql: str) -> str:
    return output("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", url, "-c", sql)


def take_a_lock(url: str, ttl: str = "30s") -> None:
    assert fencelock("run", "a", "--ttl", ttl, "--url", url, "--", "true").returncode == 0


def look_once(url: str) -> None:
    assert not doctor_errors(fencelock("doctor", "--url", url))
    for words in (["show", "a"], ["ls"]):
        done = fencelock(*words, "--url", url)
        assert done.returncode == 0, done.stdout + done.stderr


def look(url: str, terminal: Terminal) -> None:
    look_once(url)
    with exporter(url) as address:
        assert "fencelock_server_up 1" in scrape(address)
    terminal.type(f"{PROGRAM} top --url '{url}'; echo ended=$?\n")
    terminal.wait_for("quit")
    terminal.type("q")
    terminal.wait_for("ended=0")


def files(folder: Path) -> dict[Path, bytes]:
    """Everything in a folder, except SQLite's index of its log, which readers write to."""
    found = [path for path in folder.rglob("*") if not path.name.endswith("-shm")]
    return {path: path.read_bytes() if path.is_file() else b"" for path in found}


def test_a_missing_file_has_no_locks_and_is_not_created(workdir: Path) -> None:
    look_once(os.environ["FENCELOCK_URL"])
    assert fencelock("show", "a").stdout == "nobody holds the lock\n"
    assert "does not exist yet" in fencelock("doctor").stdout
    assert fencelock("ls", "--url", "file:no/folder").returncode == 64
    assert not files(workdir)


@pytest.mark.parametrize("is_empty_file", [False, True])
def test_a_missing_file_does_not_look_like_a_free_lock(workdir: Path, is_empty_file: bool) -> None:
    if is_empty_file:
        (workdir / "locks").touch()
    before = files(workdir)
    commands = ["show a", "show a --json", "ls", "ls --json", "release a", "release a --force"]
    for command in commands:
        done = fencelock(*command.split())
        assert (done.returncode, "locks does not exist yet" in done.stderr) == (0, True), command
    assert json.loads(fencelock("show", "a", "--json").stdout)["store_missing"]
    assert files(workdir) == before
    take_a_lock(os.environ["FENCELOCK_URL"])
    assert [fencelock(*command.split()).stderr for command in commands] == [""] * len(commands)


@pytest.mark.parametrize("command", ["top", "ls --watch"])
def test_the_live_view_shows_that_the_file_is_missing(terminal: Terminal, command: str) -> None:
    screen = Screen(terminal)
    screen.type(f"{PROGRAM} {command}\n")
    screen.shows(r"0 held.*\nthe store .* does not exist yet")
    screen.type("q")


def test_the_live_view_waits_for_earlier_notices(workdir: Path, terminal: Terminal) -> None:
    os.mkfifo(workdir / "errors")
    with (workdir / "errors").open("r+b", buffering=0) as errors:
        os.set_blocking(errors.fileno(), False)
        while errors.write(bytes(4096)):
            pass
        screen, begun = Screen(terminal), time.monotonic()
        screen.type(f"{PROGRAM} top 2>{workdir}/errors\n")
        screen.until(lambda: screen.is_alternate)
        # The notice about the missing file is stuck, and the program waits a second for it.
        assert time.monotonic() - begun >= 1
        screen.type("q")


def test_a_file_stays_as_it_was(workdir: Path, terminal: Terminal) -> None:
    url = os.environ["FENCELOCK_URL"]
    take_a_lock(url)
    # A client would replace the record of another boot, and delete an unused lock.
    change = "UPDATE meta SET value = 'x' || value; UPDATE lock SET fence = 1, until = 0"
    with closing(sqlite3.connect(workdir / "locks")) as store:
        store.executescript(change)
    fencelock("show", "a")
    with closing(sqlite3.connect(f"file:{workdir}/locks?mode=ro", uri=True)) as store:
        assert store.execute("SELECT fence FROM lock").fetchall() == [(1,)]
        assert store.execute("SELECT DISTINCT substr(value, 1, 1) FROM meta").fetchall() == [("x",)]
    before = files(workdir)
    look(url, terminal)
    assert files(workdir) == before


def test_a_file_of_an_older_format_is_not_converted(workdir: Path) -> None:
    take_a_lock(os.environ["FENCELOCK_URL"])
    with closing(sqlite3.connect(workdir / "locks")) as store:
        store.executescript("DROP TABLE sharer; PRAGMA user_version = 2")
    before = (workdir / "locks").read_bytes()
    for words in (["doctor"], ["show", "a"], ["ls"], ["top"]):
        done = fencelock(*words)
        assert (done.returncode, "older fencelock" in done.stderr) == (64, True), done.stderr
    with closing(sqlite3.connect(workdir / "locks")) as store:
        assert store.execute("PRAGMA user_version").fetchall() == [(2,)]
    assert (workdir / "locks").read_bytes() == before


def test_the_exporter_does_not_bring_a_deleted_file_back(workdir: Path) -> None:
    url = os.environ["FENCELOCK_URL"]
    take_a_lock(url)
    with exporter(url) as address:
        for path in workdir.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        scrape(address)
    assert not files(workdir)


@pytest.mark.ci
def test_redis_is_not_written_to(terminal: Terminal) -> None:
    with server() as url:
        look(url, terminal)
        assert "rdb_changes_since_last_save:0\n" in output("redis-cli", "-u", url, "INFO")


@pytest.mark.ci
def test_the_doctor_names_a_command_that_redis_forbids() -> None:
    with server() as url:
        output("redis-cli", "-u", url, "ACL", "SETUSER", "default", "-zadd")
        done = fencelock("doctor", "--url", url)
        assert (done.returncode, "+zadd" in done.stdout) == (1, True), done.stdout


@pytest.mark.ci
def test_postgres_gets_no_schema(postgres: str, terminal: Terminal) -> None:
    look(postgres, terminal)
    assert "does not exist yet" in fencelock("ls", "--url", postgres).stderr
    assert psql(postgres, "SELECT to_regnamespace('fencelock')") == "\n"


@pytest.mark.ci
def test_an_exporter_sees_the_locks_of_a_schema_that_comes_later(postgres: str) -> None:
    with exporter(postgres) as address:
        scrape(address)
        with subprocess.Popen(
            [PROGRAM, "run", "a", "--url", postgres, "cat"], stdin=subprocess.PIPE
        ):
            held = 'fencelock_server_holders{fencelock_group="default"} 1'
            eventually(lambda: held in scrape(address), "the exporter sees the holder")


@pytest.mark.ci
@pytest.mark.parametrize("version", [1, 2])
def test_postgres_keeps_its_rows_and_its_schema(
    postgres: str, version: int, terminal: Terminal
) -> None:
    tables = ["lock", "client", "boot", "used", "tidying", "version()"]
    rows = " UNION ALL ".join(f"SELECT t::text FROM fencelock.{table} t" for table in tables)
    take_a_lock(postgres)
    psql(
        postgres,
        "CREATE OR REPLACE FUNCTION fencelock.version(OUT version integer, OUT oldest integer) "
        f"LANGUAGE sql AS 'SELECT {version}, 1'",
    )
    before = psql(postgres, rows)
    look(postgres, terminal)
    assert psql(postgres, rows) == before


@pytest.mark.ci
def test_the_doctor_finds_a_role_that_may_not_lock(postgres: str) -> None:
    psql(postgres, "CREATE ROLE app LOGIN")
    as_app = f"postgres://app@127.0.0.1:{urlsplit(postgres).port}/postgres"
    grant = fencelock("postgres-schema", "--grant", "app").stdout
    for sql, count in [("", 1), (grant, 0), ("REVOKE UPDATE ON fencelock.lock FROM app", 1)]:
        psql(postgres, sql or "SELECT")
        done = fencelock("doctor", "--url", as_app)
        assert len(doctor_errors(done)) == count, done.stdout
        assert ("--grant" in done.stdout) == (count == 1), done.stdout


@pytest.mark.ci
def test_the_probe_takes_locks_and_keeps_the_pause_of_postgres(postgres: str) -> None:
    take_a_lock(postgres, ttl="9s")
    done = fencelock("doctor", "--probe", "--json", "--url", postgres)
    found = [json.loads(line)["what"] for line in done.stdout.splitlines()]
    assert any(what.startswith("a waiter gets the lock") for what in found), found
    assert psql(postgres, "SELECT longest FROM fencelock.used") == "9000\n"


def node_versions(url: str) -> tuple[int, ...]:
    """How often the children of the URL's path have changed, and the data of the fence node."""
    address = urlsplit(url)

    def exchange(request: bytes) -> bytes:
        connection.sendall(struct.pack(">i", len(request)) + request)
        (length,) = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
        return connection.recv(length, socket.MSG_WAITALL)

    def stat(path: str) -> bytes:
        """Sends `exists`. In the reply, a header and four numbers precede the versions."""
        return exchange(struct.pack(">iii", 1, 3, len(path)) + path.encode() + b"\0")[48:56]

    with socket.create_connection((address.hostname, address.port)) as connection:
        exchange(struct.pack(">iqiqi16x", 0, 0, 10_000, 0, 16))
        root = address.path.rstrip("/")
        return tuple(stat(root or "/") + stat(f"{root}/fencelock%"))


@pytest.mark.ci
def test_zookeeper_gets_no_node(terminal: Terminal, monkeypatch: pytest.MonkeyPatch) -> None:
    with server("zookeeper") as url:
        before = node_versions(url)
        look(url, terminal)
        assert node_versions(url) == before
        take_a_lock(url)
        assert node_versions(url) != before
        monkeypatch.setenv("FENCELOCK_URL", url)
        assert not holds("a")
        assert "does not exist" in fencelock("ls", "--url", f"{url.rstrip('/')}/missing").stderr
