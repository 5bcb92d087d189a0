"""A pytest plugin that gives redis-py's test modules our `Lock` under the name they import."""

import fencelock.redis
import pytest


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        is_async = "test_asyncio" in item.nodeid
        item.module.Lock = fencelock.redis.asyncio.Lock if is_async else fencelock.redis.Lock
