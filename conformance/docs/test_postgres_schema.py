"""Installs the schema by each migration tool of docs/stores/postgres-schema.md, on a real server.

Rails and Flyway are long: Rails needs `setup.sh rails`, and Flyway is downloaded.
"""

import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import fencelock
import psycopg
import pytest
from pages import marked
from private_server import ROOT
from programs import JAVA, build, run, rust_program, write_files

EXAMPLES = marked("postgres-schema/")
NAMES = "save.sh revision.py include_name.py 0001_fencelock.py install_fencelock.rb dump.rb"
CLAIMED = {f"postgres-schema/{name}" for name in NAMES.split()}

GUARDED_TABLE = """
CREATE TABLE invoice (id integer);
CREATE CONSTRAINT TRIGGER locked AFTER INSERT ON invoice DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION fencelock.guard('invoice-', 'id');
"""
FUNCTIONS = """
SELECT proname, prosrc FROM pg_proc WHERE pronamespace = 'fencelock'::regnamespace ORDER BY 1
"""


@dataclass(frozen=True)
class Project:
    """A folder, and a server whose database `shop` belongs to the role `app`."""

    folder: Path
    port: int
    # The output of `fencelock postgres-schema`.
    sql: str

    def url(self, role: str = "app", database: str = "shop", scheme: str = "postgres") -> str:
        return f"{scheme}://{role}@127.0.0.1:{self.port}/{database}"

    def assert_installed(self, locker: str = "worker", database: str = "shop") -> None:
        """The tool has changed no letter of the functions, and locks and `done` work."""
        with (
            psycopg.connect(self.url("postgres", "postgres")) as plain,
            psycopg.connect(self.url(database=database)) as db,
        ):
            plain.execute(self.sql.encode())
            assert db.execute(FUNCTIONS).fetchall() == plain.execute(FUNCTIONS).fetchall()
            with fencelock.connect(self.url(locker, database)) as locks, locks.lock("a") as lease:
                db.execute("SELECT fencelock.done('a', %s)", [lease.fence])
                db.commit()
                assert locks.inspect("a:done").holders

    def assert_guarded(self, database: str = "shop") -> None:
        with (
            psycopg.connect(self.url(database=database), autocommit=True) as db,
            pytest.raises(psycopg.Error, match='written without the lock "invoice-1"'),
        ):
            db.execute("INSERT INTO invoice VALUES (1)")


@pytest.fixture
def project(postgres_url: str, tmp_path: Path) -> Project:
    path = f"{Path(rust_program('fencelock')).parent}:{os.environ['PATH']}"
    run(["bash", "-e", "-c", EXAMPLES["save.sh"]], tmp_path, {"PATH": path})
    with psycopg.connect(postgres_url, autocommit=True) as db:
        db.execute("CREATE ROLE app LOGIN CREATEDB; CREATE ROLE worker LOGIN")
        db.execute("CREATE DATABASE shop OWNER app")
    port = urlsplit(postgres_url).port or 0
    return Project(tmp_path, port, (tmp_path / "fencelock.sql").read_text())


ALEMBIC_ENV = """
import os
from alembic import context
from sqlalchemy import MetaData, create_engine

with create_engine(os.environ["URL"]).connect() as connection:
    context.configure(
        connection,
        target_metadata=MetaData(),
        include_schemas=True,
        include_name=include_name if os.environ["FILTER"] else None,
    )
    with context.begin_transaction():
        context.run_migrations()
"""


@pytest.mark.parametrize(
    "call", ["op.execute", pytest.param("op.get_bind().exec_driver_sql", marks=pytest.mark.long)]
)
def test_alembic_installs_it_and_autogenerate_leaves_it(call: str, project: Project) -> None:
    files = {
        "alembic.ini": "[alembic]\nscript_location = .\n",
        "env.py": EXAMPLES["include_name.py"] + ALEMBIC_ENV,
        "versions/install_fencelock.py": EXAMPLES["revision.py"].replace("op.execute", call),
        "versions/fencelock.sql": project.sql,
    }
    write_files(project.folder, files)
    alembic = [sys.executable, "-m", "alembic"]
    env = {"URL": project.url(scheme="postgresql+psycopg"), "FILTER": "yes"}
    run([*alembic, "upgrade", "head"], project.folder, env)
    project.assert_installed()
    run([*alembic, "check"], project.folder, env)
    with pytest.raises(AssertionError, match="remove_table"):
        run([*alembic, "check"], project.folder, env | {"FILTER": ""})


def test_django_installs_it_and_flush_leaves_it(project: Project) -> None:
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "app"}
    database |= {"HOST": "127.0.0.1", "PORT": str(project.port)}
    files = {
        "settings.py": f"INSTALLED_APPS = ['shop']\nDATABASES = {{'default': {database}}}\n",
        "shop/__init__.py": "",
        "shop/migrations/__init__.py": "",
        "shop/migrations/0001_fencelock.py": EXAMPLES["0001_fencelock.py"],
        "shop/migrations/fencelock.sql": project.sql,
    }
    write_files(project.folder, files)
    for command in ["migrate", "makemigrations --check", "flush --no-input"]:
        run(
            [sys.executable, "-m", "django", *command.split(), "--settings=settings"],
            project.folder,
        )
    project.assert_installed()


RAKEFILE = """
require "logger"
require "rails"
require "active_record/railtie"

class Shop < Rails::Application
  config.root = __dir__
  config.eager_load = false
  SETTINGS
end
Rails.application.load_tasks
"""
RAILS_DATABASE = """
development:
  url: <%= ENV["URL"] %>
  schema_search_path: public
"""


@pytest.mark.long
def test_rails_installs_it_and_its_dump_keeps_it(project: Project) -> None:
    guard = "class Guard < ActiveRecord::Migration[6.1]\n  def up = execute(<<~SQL)"
    files = {
        "Rakefile": RAKEFILE.replace("SETTINGS", EXAMPLES["dump.rb"]),
        "config/environment.rb": "Rails.application.initialize!\n",
        "config/database.yml": RAILS_DATABASE,
        "db/fencelock.sql": project.sql,
        "db/migrate/1_install_fencelock.rb": EXAMPLES["install_fencelock.rb"],
        "db/migrate/2_guard.rb": f"{guard}{GUARDED_TABLE}SQL\nend\n",
    }
    write_files(project.folder, files)
    run(["rake", "db:migrate"], project.folder, {"URL": project.url()})
    project.assert_installed()
    run(
        ["rake", "db:create", "db:schema:load"], project.folder, {"URL": project.url("app", "copy")}
    )
    project.assert_guarded("copy")
    project.assert_installed("app", "copy")


@pytest.mark.long
def test_flyway_installs_it_and_runs_it_again(project: Project) -> None:
    shutil.copytree(ROOT / "docs/examples/postgres-schema", project.folder, dirs_exist_ok=True)
    files = {
        "sql/V2__fencelock.sql": project.sql,
        "sql/V3__guard.sql": GUARDED_TABLE,
        "sql/V4__fencelock.sql": project.sql,
    }
    write_files(project.folder, files)
    copy = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
    build(["mvn", "--batch-mode", "--quiet", copy, "-DoutputDirectory=lib"], project.folder)
    url = f"jdbc:postgresql://127.0.0.1:{project.port}/shop"
    build([*JAVA, "-cp", "lib/*", "Migrate.java", url], project.folder)
    project.assert_installed()
    project.assert_guarded()
