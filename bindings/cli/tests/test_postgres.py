"""The command on a PostgreSQL: installing the schema, the variables of libpq, and `doctor`."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from shell import PROGRAM, fencelock


@pytest.fixture
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    command = [
        Path(PROGRAM).with_name("fencelock-testserver"),
        getattr(request, "param", "postgres"),
    ]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as server:
        assert server.stdout
        yield server.stdout.readline().strip()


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
    assert fencelock("doctor").returncode == 0


@pytest.mark.parametrize("url", ["postgres", "pgbouncer"], indirect=True)
def test_the_doctor_names_the_server_and_a_pooler(url: str, request: pytest.FixtureRequest) -> None:
    psql(url, "CREATE PUBLICATION everything FOR ALL TABLES")
    done = fencelock("doctor", "--json", "--url", url)
    said = "\n".join(json.loads(line)["what"] for line in done.stdout.splitlines())
    assert done.returncode == 0
    assert "is a PostgreSQL 1" in said
    assert "fsync is off" in said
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
        waited = fencelock("run", "a", "--url", url, "-w", "1s", "--", "true")
    assert (waited.returncode, "transaction is still open" in waited.stderr) == (75, True)
