"""Runs the documentation's examples for PostgreSQL on a private server.

In its page an example stands behind a line with `postgres/` and its file's name. If a file of that
name is in docs/examples/postgres, the example replaces the line `EXAMPLE` there.

check_postgres.py: those in Python, SQL and the shell.
check_postgres.py --all: also those in Node, Java, Ruby and Go, whose drivers it installs below
target/. Ruby needs Debian's ruby-activerecord and ruby-pg.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path
from urllib.parse import urlsplit

import fencelock
import psycopg
from private_server import ROOT, TARGET, cargo_build, private_server

FILE = re.compile(r"^<!-- postgres/(\S+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PLACE = re.compile(r"^([ \t]*)(?:#|//) EXAMPLE\n", re.MULTILINE)
FRAMES = ROOT / "docs/examples/postgres"
BUILT = TARGET / "postgres-examples"
LIMIT_S = 600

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

JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", "lib/*"]
# The command for each kind of file, whose name follows it.
QUICK = {
    ".py": [sys.executable, "-W", "error"],
    ".sh": ["bash", "-e", "-o", "pipefail"],
    ".sql": ["bash", "-c", 'psql -X -v ON_ERROR_STOP=1 -f "$0" "$OWNER_URL"'],
}
OTHERS = {
    ".mjs": [os.environ.get("FENCELOCK_NODE", "node")],
    ".java": JAVA,
    ".rb": ["ruby", f"-I{ROOT}/bindings/ruby/lib"],
    ".go": [os.environ.get("GO", "go"), "run", "-tags", "fencelock_native"],
}


def write_examples() -> list[str]:
    """Writes each example as a whole program, and returns their names."""
    shutil.copytree(FRAMES, BUILT, dirs_exist_ok=True)
    names = []
    for page in sorted((ROOT / "docs").glob("*.md")):
        for name, code in FILE.findall(page.read_text()):
            if (FRAMES / name).exists():
                before, indent, after = PLACE.split((FRAMES / name).read_text())
                code = before + textwrap.indent(code, indent) + after
            (BUILT / name).write_text(code)
            names.append(name)
    return names


def run(*command: str, **environment: str) -> None:
    done = subprocess.run(
        command,
        cwd=BUILT,
        env=os.environ | environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=LIMIT_S,
    )
    if done.returncode:
        raise SystemExit(f"{' '.join(command)} failed in {BUILT}:\n{done.stdout}")


def install_drivers() -> None:
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
    (BUILT / "node_modules/fencelock").symlink_to(ROOT / "node")
    # Prisma would report its use, and download an engine that only its migrations need.
    offline = {"CHECKPOINT_DISABLE": "1", "PRISMA_SCHEMA_ENGINE_BINARY": "/bin/false"}
    run("node_modules/.bin/prisma", "generate", **offline)
    shutil.rmtree(BUILT / "lib", ignore_errors=True)
    copy = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
    run("mvn", "--batch-mode", "--quiet", copy, "-DoutputDirectory=lib")
    module = f"github.com/fencelock/fencelock/bindings/go={ROOT}/bindings/go"
    run(OTHERS[".go"][0], "mod", "edit", "-replace", module)


class Stage:
    """A database with the examples' tables. The examples run as the role `app`."""

    def __init__(self, url: str, owner: psycopg.Connection) -> None:
        self.server, self.owner = urlsplit(url), owner
        self.played: set[str] = set()
        owner.execute(TABLES)

    def url(self, role: str) -> str:
        return f"postgres://{role}@{self.server.hostname}:{self.server.port}{self.server.path}"

    def play(self, name: str) -> None:
        address = f"{self.server.hostname}:{self.server.port}{self.server.path}"
        run(
            *(QUICK | OTHERS)[Path(name).suffix],
            name,
            OWNER_URL=self.server.geturl(),
            DATABASE_URL=self.url("app"),
            JDBC_URL=f"jdbc:postgresql://{address}?user=app",
            PATH=f"{TARGET}/debug:{os.environ['PATH']}",
            PKG_CONFIG_PATH=f"{TARGET}/installed/lib/pkgconfig",
        )
        self.played.add(name)

    def pays(self, name: str) -> None:
        """The guard lets an example pay only if it calls `check` in the same transaction."""
        self.owner.execute("TRUNCATE invoice")
        with self.owner.transaction():
            self.owner.execute("SET LOCAL session_replication_role = replica")
            self.owner.execute("INSERT INTO invoice VALUES (17, false)")
        self.play(name)
        assert self.owner.execute("SELECT paid FROM invoice").fetchone() == (True,), name


def refusal(db: psycopg.Connection, statement: str, *values: object) -> str | None:
    """The SQLSTATE with which a statement or its commit fails."""
    try:
        db.execute(statement.encode(), values or None)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def check_roles(stage: Stage) -> None:
    """A worker acquires locks. A writer may only call `check`, and gets the page's errors."""
    with (
        fencelock.connect(stage.url("worker"), prefix="shop:") as locks,
        psycopg.connect(stage.url("writer"), autocommit=True) as db,
    ):
        with locks.lock("a") as lease:
            assert refusal(db, CHECK, "shop:a", lease.fence) is None
            assert refusal(db, CHECK, lease.name, lease.fence) == "FL001"
            assert refusal(db, "SELECT fencelock.done('shop:a', %s)", lease.fence) == "42501"
            assert refusal(db, "SELECT fencelock.force_release('shop:a')") == "42501"
            assert refusal(db, "TABLE fencelock.lock") == "42501"
        assert refusal(db, CHECK, "shop:a", lease.fence) == "FL001"
        assert refusal(db, PAY) == "FL003"


def check_job(stage: Stage) -> None:
    """A run that rolls back doesn't count, and a run after the commit changes nothing."""
    stage.owner.execute("ALTER TABLE account ADD CONSTRAINT no_fees CHECK (fees = 0)")
    try:
        stage.play("job.py")
    except SystemExit as failure:
        assert "no_fees" in str(failure), failure
    else:
        raise AssertionError("job.py hides the failure of its transaction")
    stage.owner.execute("ALTER TABLE account DROP CONSTRAINT no_fees")
    for _ in range(2):
        stage.play("job.py")
        assert stage.owner.execute("SELECT fees FROM account").fetchone() == (5,)


def check_operations(stage: Stage) -> None:
    """The query finds the transaction that keeps a lock, and the pause can be shortened."""
    stuck = (BUILT / "stuck.sql").read_bytes()
    with fencelock.connect(stage.url("app")) as locks, psycopg.connect(stage.url("app")) as db:
        with locks.lock("stuck", ttl=30) as lease:
            db.execute(CHECK, [lease.name, lease.fence])
        assert locks.lock("stuck").try_acquire() is None
        assert [row[0] for row in stage.owner.execute(stuck)] == [db.info.backend_pid]
    assert not stage.owner.execute(stuck).fetchall()
    stage.play("stuck.sql")
    stage.play("shorten.sql")
    assert stage.owner.execute("SELECT longest FROM fencelock.used").fetchone() == (10_000,)


def main() -> int:
    if sys.argv[1:] not in ([], ["--all"]):
        raise SystemExit(__doc__)
    kinds = QUICK | OTHERS if sys.argv[1:] else QUICK
    cargo_build("--workspace", "--bin", "fencelock-testserver", "--bin", "fencelock")
    names = write_examples()
    assert all(Path(name).suffix in QUICK | OTHERS for name in names), names
    names = [name for name in names if Path(name).suffix in kinds]
    if sys.argv[1:]:
        install_drivers()
    with private_server("debug", "postgres") as url, psycopg.connect(url, autocommit=True) as owner:
        stage = Stage(url, owner)
        for name in ["install.sh", "install.sh", "guard.sql", "grants.sql", "django_tests.py"]:
            stage.play(name)
        check_job(stage)
        check_operations(stage)
        check_roles(stage)
        if "BothProviders.java" in names:
            stage.play("BothProviders.java")
        for name in sorted({*names} - stage.played):
            stage.pays(name)
    print(f"{len(names)} examples in the documentation work on PostgreSQL")
    return 0


if __name__ == "__main__":
    sys.exit(main())
