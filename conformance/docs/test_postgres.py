"""Runs the examples whose names begin with `postgres/`, each on a private PostgreSQL.

If docs/examples/postgres has a file of the same name, the example replaces its line `EXAMPLE`.
Those in Node, Java, Ruby and Go are long, as they install drivers (Ruby's: `setup.sh rails`).
"""

from __future__ import annotations

import os
import re
import shutil
import textwrap
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import fencelock
import psycopg
import pytest
from pages import marked
from private_server import ROOT, TARGET
from programs import GO, JAVA, NODE, PYTHON, ExitError, build, rust_program, server

PLACEHOLDER = re.compile(r"^([ \t]*)(?:#|//) EXAMPLE\n", re.MULTILINE)
FRAMES = ROOT / "docs/examples/postgres"

TABLES = """
CREATE TABLE invoice (id integer PRIMARY KEY, paid boolean NOT NULL);
CREATE TABLE account (fees integer NOT NULL);
CREATE TABLE shedlock (
    name text PRIMARY KEY, lock_until timestamp, locked_at timestamp, locked_by text
);
INSERT INTO invoice VALUES (17, false);
INSERT INTO account VALUES (0);
CREATE ROLE app LOGIN CREATEDB;
CREATE ROLE worker LOGIN;
CREATE ROLE writer LOGIN;
GRANT ALL ON invoice, account, shedlock TO app, writer;
"""
CHECK = "SELECT fencelock.check(%s, %s)"
PAY = "UPDATE invoice SET paid = true"

# The command for each kind of file, whose name follows it.
QUICK = {
    ".py": PYTHON,
    ".sh": ["bash", "-e", "-o", "pipefail"],
    ".sql": ["bash", "-c", 'psql -X -v ON_ERROR_STOP=1 -f "$0" "$OWNER_URL"'],
}
COMMANDS = QUICK | {
    ".mjs": [NODE],
    ".java": [*JAVA, "-cp", "lib/*"],
    ".rb": ["ruby", f"-I{ROOT}/bindings/ruby/lib"],
    ".go": [GO, "run", "-tags", "fencelock_native"],
}

EXAMPLES = marked("postgres/")
SETUP = ["install.sh", "guard.sql", "grants.sql"]
# These assert by themselves.
SELF_CHECKING = ["django_tests.py", "BothProviders.java"]
WITH_OWN_TEST = ["job.py", "stuck.sql", "shorten.sql"]
# Every other example pays invoice 17.
PAYING = sorted(EXAMPLES.keys() - {*SETUP, *SELF_CHECKING, *WITH_OWN_TEST})
CLAIMED = {f"postgres/{name}" for name in [*SETUP, *SELF_CHECKING, *WITH_OWN_TEST, *PAYING]}


def cases(names: list[str]) -> list[object]:
    return [
        name if Path(name).suffix in QUICK else pytest.param(name, marks=pytest.mark.long)
        for name in names
    ]


def write_examples(folder: Path) -> None:
    shutil.copytree(FRAMES, folder, dirs_exist_ok=True)
    for name, code in EXAMPLES.items():
        if (FRAMES / name).exists():
            before, indent, after = PLACEHOLDER.split((FRAMES / name).read_text())
            code = before + textwrap.indent(code, indent) + after
        (folder / name).write_text(code)


def install_driver(suffix: str, folder: Path) -> None:
    if suffix == ".mjs":
        build(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], folder)
        (folder / "node_modules/fencelock").symlink_to(ROOT / "node")
        # Prisma would report its use, and download an engine that only its migrations need.
        offline = {"CHECKPOINT_DISABLE": "1", "PRISMA_SCHEMA_ENGINE_BINARY": "/bin/false"}
        build(["node_modules/.bin/prisma", "generate"], folder, offline)
    elif suffix == ".java":
        copy = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
        build(["mvn", "--batch-mode", "--quiet", copy, "-DoutputDirectory=lib"], folder)
    elif suffix == ".go":
        module = f"github.com/fencelock/fencelock/bindings/go={ROOT}/bindings/go"
        build([GO, "mod", "edit", "-replace", module], folder)


class Database:
    """A database with the examples' tables. The examples run as the role `app`."""

    def __init__(self, url: str, owner: psycopg.Connection, folder: Path) -> None:
        self.owner_url, self.owner, self.folder = url, owner, folder
        parts = urlsplit(url)
        self.address = f"{parts.hostname}:{parts.port}{parts.path}"

    def url(self, role: str) -> str:
        return f"postgres://{role}@{self.address}"

    def run(self, name: str) -> None:
        suffix = Path(name).suffix
        install_driver(suffix, self.folder)
        env = {
            "OWNER_URL": self.owner_url,
            "DATABASE_URL": self.url("app"),
            "JDBC_URL": f"jdbc:postgresql://{self.address}?user=app",
            "PATH": f"{Path(rust_program('fencelock')).parent}:{os.environ['PATH']}",
            "PKG_CONFIG_PATH": f"{TARGET}/installed/lib/pkgconfig",
        }
        # Go and Java compile the example first.
        build([*COMMANDS[suffix], name], self.folder, env)


@pytest.fixture
def database(tmp_path: Path) -> Iterator[Database]:
    write_examples(tmp_path)
    with server("postgres") as url, psycopg.connect(url, autocommit=True) as owner:
        owner.execute(TABLES)
        database = Database(url, owner, tmp_path)
        for name in SETUP:
            database.run(name)
        yield database


def refusal(db: psycopg.Connection, statement: str, *values: object) -> str | None:
    """The SQLSTATE with which a statement or its commit fails."""
    try:
        db.execute(statement.encode(), values or None)
    except psycopg.Error as error:
        return error.sqlstate
    return None


@pytest.mark.parametrize("name", cases(PAYING))
def test_example_pays_past_the_guard(name: str, database: Database) -> None:
    """The guard lets an example pay only if it calls `check` in the same transaction."""
    database.run(name)
    assert database.owner.execute("SELECT paid FROM invoice").fetchone() == (True,)


@pytest.mark.parametrize("name", cases(SELF_CHECKING))
def test_example_passes_its_own_checks(name: str, database: Database) -> None:
    database.run(name)


def test_install_can_be_repeated(database: Database) -> None:
    database.run("install.sh")


def test_worker_may_lock_and_writer_may_only_check(database: Database) -> None:
    with (
        fencelock.connect(database.url("worker"), prefix="shop:") as locks,
        psycopg.connect(database.url("writer"), autocommit=True) as db,
    ):
        with locks.lock("a") as lease:
            assert refusal(db, CHECK, "shop:a", lease.fence) is None
            assert refusal(db, CHECK, lease.name, lease.fence) == "FL001"
            assert refusal(db, "SELECT fencelock.done('shop:a', %s)", lease.fence) == "42501"
            assert refusal(db, "SELECT fencelock.force_release('shop:a')") == "42501"
            assert refusal(db, "TABLE fencelock.lock") == "42501"
        assert refusal(db, CHECK, "shop:a", lease.fence) == "FL001"
        assert refusal(db, PAY) == "FL003"


def test_job_counts_only_once_it_has_committed(database: Database) -> None:
    database.owner.execute("ALTER TABLE account ADD CONSTRAINT no_fees CHECK (fees = 0)")
    with pytest.raises(ExitError, match="no_fees"):
        database.run("job.py")
    database.owner.execute("ALTER TABLE account DROP CONSTRAINT no_fees")
    for _ in range(2):
        database.run("job.py")
        assert database.owner.execute("SELECT fees FROM account").fetchone() == (5,)


def test_operator_finds_a_stuck_transaction_and_shortens_the_pause(database: Database) -> None:
    stuck, url = (database.folder / "stuck.sql").read_bytes(), database.url("app")
    with fencelock.connect(url) as locks, psycopg.connect(url) as db:
        with locks.lock("stuck", ttl=30) as lease:
            db.execute(CHECK, [lease.name, lease.fence])
        second = locks.lock("stuck").try_acquire()
        assert second is None, "[broken promise] granted while a checked transaction is open"
        assert [row[0] for row in database.owner.execute(stuck)] == [db.info.backend_pid]
    assert not database.owner.execute(stuck).fetchall()
    database.run("stuck.sql")
    database.run("shorten.sql")
    assert database.owner.execute("SELECT longest FROM fencelock.used").fetchone() == (10_000,)
