"""Django on two SQLite databases, and the work that tests of transactions do in them."""

import contextlib
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path

import django
import pytest
from django.conf import settings
from django.db import connection, connections, transaction

import fencelock
from conftest import eventually

INSERT = "INSERT INTO paid VALUES (1)"


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if settings.configured:
        return Path(settings.DATABASES["default"]["NAME"])
    folder = tmp_path_factory.mktemp("database")
    engine = {"ENGINE": "django.db.backends.sqlite3"}
    default = engine | {"NAME": folder / "default", "ATOMIC_REQUESTS": True}
    settings.configure(DATABASES={"default": default, "other": engine | {"NAME": folder / "other"}})
    django.setup()
    return folder / "default"


@pytest.fixture(autouse=True)
def committed(database: Path) -> Iterator[Callable[[], int]]:
    """Counts the committed rows."""
    with contextlib.closing(sqlite3.connect(database, isolation_level=None)) as reader:
        reader.executescript("DROP TABLE IF EXISTS paid; CREATE TABLE paid (id)")
        yield lambda: len(reader.execute("SELECT * FROM paid").fetchall())
    connections.close_all()


def pay(*_request: object) -> int:
    with connection.cursor() as cursor:
        cursor.execute(INSERT)
    return 1


def lose(client: fencelock.Client, name: str = "a") -> None:
    """Takes a lock away, and waits until its holder knows."""
    leases = fencelock._process._leases.find_all_held()
    client.force_release(name)
    eventually(lambda: not any(one.name == name and one.is_held() for one in leases))


def is_taken(client: fencelock.Client) -> bool:
    return bool(client.inspect("a").holders)


def read(alias: str = "default") -> object:
    with connections[alias].cursor() as cursor:
        cursor.execute("SELECT 1")
    return None


def roll_back(work: Callable[[], object] = pay) -> None:
    with transaction.atomic():
        work()
        transaction.set_rollback(True)
