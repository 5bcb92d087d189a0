"""Runs the examples of the manual: `.venv/bin/python -m pytest conformance/docs`.

The packages must be built (`make setup`). FENCELOCK_LONG=1 adds the tests that are marked `long`.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

pytest.register_assert_rewrite("programs")

from programs import server  # noqa: E402

# Install scripts would otherwise make a release build.
os.environ.setdefault("FENCELOCK_PROFILE", "dev")
# No example may reach a server of the developer's.
os.environ.pop("FENCELOCK_URL", None)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not os.environ.get("FENCELOCK_LONG"):
        long = [item for item in items if item.get_closest_marker("long")]
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if item not in long]


@pytest.fixture
def redis_url() -> Iterator[str]:
    with server() as url:
        yield url
