"""Runs the examples of the manual: `.venv/bin/python -m pytest conformance/docs`.

The packages must be built (`make setup`). FENCELOCK_LONG=1 adds the tests that are marked `long`.
"""

import os
from collections.abc import Iterator

import pytest
from private_server import TARGET

pytest.register_assert_rewrite("programs", "transaction_programs")

from programs import server  # noqa: E402

# Install scripts would otherwise call cargo.
os.environ.setdefault("FENCELOCK_PREBUILT", str(TARGET / "debug"))
# No example may reach a server of the developer's.
os.environ.pop("FENCELOCK_URL", None)
os.environ.pop("REDIS_URL", None)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not os.environ.get("FENCELOCK_LONG"):
        long = [item for item in items if item.get_closest_marker("long")]
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if item not in long]


@pytest.fixture
def redis_url(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    with server() as url:
        monkeypatch.setenv("REDIS_URL", url)
        yield url


@pytest.fixture(scope="session")
def shared_postgres_url() -> Iterator[str]:
    with server("postgres") as url:
        yield url


@pytest.fixture
def postgres_url(shared_postgres_url: str) -> str:
    """A PostgreSQL without the databases and roles of earlier tests. A new one takes seconds."""
    queries = [
        "SELECT format('DROP DATABASE %I (FORCE)', datname) FROM pg_database"
        " WHERE NOT datistemplate",
        "SELECT format('DROP ROLE %I', rolname) FROM pg_roles"
        " WHERE rolname !~ '^pg_' AND NOT rolsuper",
    ]
    # Imported here, as test_c.py runs without this package.
    import psycopg

    with psycopg.connect(shared_postgres_url, dbname="template1", autocommit=True) as admin:
        for query in queries:
            for (drop,) in admin.execute(query.encode()).fetchall():
                admin.execute(drop)
        admin.execute("CREATE DATABASE postgres")
    return shared_postgres_url
