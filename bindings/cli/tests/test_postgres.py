"""The command on a PostgreSQL: the schema, the variables of libpq, and what keeps locks taken."""

import json
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

import pytest
from metrics import server
from screen import Screen
from shell import HANG_LIMIT, PROGRAM, SHORT_WAIT, Terminal, doctor_errors, fencelock

pytestmark = pytest.mark.ci


@pytest.fixture
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    if getattr(request, "param", "postgres") == "postgres":
        yield request.getfixturevalue("postgres")
    else:
        with server(request.param) as own:
            yield own


def psql(url: str, sql: str) -> None:
    subprocess.run(["psql", "-Xq", "-v", "ON_ERROR_STOP=1", url], input=sql, text=True, check=True)


def test_a_role_locks_when_the_advised_sql_has_run(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    role = 'my "app"'
    psql(url, 'CREATE ROLE "my ""app""" LOGIN')
    for name, value in [("HOST", "127.0.0.1"), ("PORT", urlsplit(url).port), ("USER", role)]:
        monkeypatch.setenv(f"PG{name}", str(value))
    monkeypatch.setenv("FENCELOCK_URL", "postgresql:///postgres")
    checked = f"psql -X {url} -c \"SELECT fencelock.check('a', $FENCELOCK_FENCE)\""
    refused = fencelock("run", "a", "--", "sh", "-c", checked)
    assert refused.returncode != 0
    assert "fencelock postgres-schema --grant ROLE" in refused.stderr
    psql(url, fencelock("postgres-schema", "--grant", role).stdout)
    assert fencelock("run", "a", "--", "sh", "-c", checked).returncode == 0
    assert not doctor_errors(fencelock("doctor"))


@pytest.mark.parametrize("url", ["postgres", "pgbouncer"], indirect=True)
def test_the_doctor_names_the_server_and_a_pooler(url: str, request: pytest.FixtureRequest) -> None:
    psql(url, "CREATE PUBLICATION everything FOR ALL TABLES")
    done = fencelock("doctor", "--json", "--url", url)
    findings = [json.loads(line) for line in done.stdout.splitlines()]
    said = "\n".join(found["what"] for found in findings)
    schema, fsync = [found["what"] for found in findings if found["level"] == "error"]
    assert done.returncode == 1
    assert "is a PostgreSQL 1" in said
    assert "no client installs the schema" in schema
    assert "fsync is off" in fsync
    assert "a publication has the tables" in said
    assert ("a pooler passes no messages" in said) == ("pgbouncer" in request.node.name)


def test_a_wait_behind_an_open_transaction_names_it(url: str) -> None:
    assert fencelock("run", "a", "--url", url, "--", "true").returncode == 0
    command = ["psql", "-XqAt", url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as db:
        assert db.stdout
        # This is the lock that `check` takes.
        print("BEGIN; SELECT name FROM fencelock.lock FOR KEY SHARE;", file=db.stdin, flush=True)
        assert db.stdout.readline() == "a\n"
        waited = fencelock("run", "a", "--url", url, "-w", SHORT_WAIT, "--", "true")
    assert (waited.returncode, "transaction is still open" in waited.stderr) == (75, True)


@contextmanager
def transaction(url: str, sql: str) -> Iterator[int]:
    """Keeps a transaction open after these statements, and yields the pid of its session."""
    command = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as db:
        assert db.stdout
        print(f"BEGIN; {sql}; SELECT 'pid', pg_backend_pid();", file=db.stdin, flush=True)
        yield next(int(line[4:]) for line in db.stdout if line.startswith("pid|"))
        # psql awaits this reply. After a mere disconnect, the server would roll back only later.
        db.communicate("ROLLBACK;", timeout=HANG_LIMIT)


def as_app(url: str) -> str:
    """Installs the schema, and returns the URL of a role that sees nothing of other roles."""
    psql(url, "CREATE ROLE app LOGIN;" + fencelock("postgres-schema", "--grant", "app").stdout)
    return f"postgres://app@127.0.0.1:{urlsplit(url).port}/postgres"


def outputs(url: str, name: str = "a") -> list[str]:
    """Returns the outputs of `show`, `ls` and `doctor`."""
    runs = [fencelock(*words, "--url", url) for words in (["show", name], ["ls"], ["doctor"])]
    assert [run.returncode for run in runs[:2]] == [0, 0], runs
    assert not doctor_errors(runs[2])
    return [run.stdout + run.stderr for run in runs]


def top_shows(terminal: Terminal, url: str, pattern: str) -> None:
    screen = Screen(terminal)
    screen.type(f"{PROGRAM} top --url '{url}'\n")
    screen.shows(pattern)
    screen.type("q")


TOKEN = "fl1-" + "x" * 22


@pytest.mark.parametrize(
    ("kind", "ending"),
    [
        ("", "SELECT fencelock.release('p:a', token, fence) FROM fencelock.lock"),
        ("", "SELECT fencelock.force_release('p:a')"),
        ("", "UPDATE fencelock.lock SET until = 1"),
        (":2", f"SELECT fencelock.release('p:a', '{TOKEN}:2', 0)"),
    ],
    ids=["released", "forced", "lapsed", "slot"],
)
def test_a_lock_that_only_a_transaction_keeps_is_reported(
    url: str, kind: str, ending: str, terminal: Terminal
) -> None:
    app = as_app(url) + "?prefix=p:"
    take = f"SELECT fencelock.acquire('p:a', '{TOKEN}{kind}', 600000, '', 0, NULL, NULL)"
    psql(url, f"SELECT fencelock.use(30000); {take}")
    # Frameworks make a savepoint of each nested transaction.
    check = "SAVEPOINT s; SELECT fencelock.check(name, fence) FROM fencelock.lock; RELEASE s"
    with transaction(url, check) as pid:
        assert not any(f"transaction {pid}" in said for said in outputs(app))
        psql(url, ending)
        for said in outputs(app):
            assert f"transaction {pid}" in said
        listed = json.loads(fencelock("ls", "--json", "--url", app).stdout)
        assert (listed["name"], listed["transaction"]["pid"]) == ("a", pid)
        assert fencelock("ls", "--json", "b*", "--url", app).stdout == ""
        top_shows(terminal, app, rf"^a +transaction {pid}")
    assert not any(f"transaction {pid}" in said for said in outputs(app))


def test_a_kept_slot_is_listed_beside_a_holder(url: str) -> None:
    app = as_app(url)
    take = "SELECT fencelock.acquire('a', '{}:2', 600000, '', 0, NULL, NULL)".format
    psql(url, f"SELECT fencelock.use(30000); {take(TOKEN)}")
    with transaction(url, "SELECT fencelock.check(name, fence) FROM fencelock.lock") as pid:
        psql(url, f"{take(TOKEN[:-1] + 'y')}; SELECT fencelock.release('a', '{TOKEN}:2', 0)")
        assert f"transaction {pid}, lease " in fencelock("ls", "--url", app).stdout


def test_the_server_timeout_can_be_raised() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"postgres://app@127.0.0.1:{silent.getsockname()[1]}/shop"
        began = time.monotonic()
        assert fencelock("ls", "--url", url, "--server-timeout", "6s").returncode == 69
        assert time.monotonic() - began >= 6


def test_the_pause_is_reported_before_and_after_it_has_begun(url: str, terminal: Terminal) -> None:
    app = as_app(url)
    psql(url, "SELECT fencelock.use(30000)")
    assert not any("has recovered" in said for said in outputs(app))
    # A crash empties this table, and the next request begins the pause.
    for sql in ["DELETE FROM fencelock.boot", "SELECT fencelock.use(30000)"]:
        psql(url, sql)
        for said in outputs(app):
            assert "has recovered from a crash" in said
        assert 0 < json.loads(fencelock("show", "a", "--json", "--url", app).stdout)["pause"] <= 30
    top_shows(terminal, app, "no lock is granted for")


def test_a_long_transaction_of_another_role_is_reported(url: str, terminal: Terminal) -> None:
    app = as_app(url)
    with transaction(url, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ") as pid:
        # The superuser can see that the transaction is young.
        assert not any("has been open" in said for said in outputs(url))
        traffic = "FOR i IN 1 .. 1500 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP"
        psql(url, f"DO $$ BEGIN {traffic}; END $$")
        for said in outputs(app):
            assert "a transaction has been open" in said
            assert f"pid {pid}, role postgres" in said
        top_shows(terminal, app, "a transaction has been open")


def test_the_doctor_names_a_missing_part_and_repairs_nothing(url: str) -> None:
    as_app(url)
    psql(url, "ALTER TABLE fencelock.lock DROP CONSTRAINT lock_pkey; DROP FUNCTION fencelock.tidy")
    for _ in range(2):
        done = fencelock("doctor", "--url", url)
        assert "lacks the index lock_pkey, the function tidy" in "".join(doctor_errors(done))
