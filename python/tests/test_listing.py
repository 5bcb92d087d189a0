"""The arguments of `Client.list`. The scenarios cover its results on every store."""

from typing import Any

import pytest

import fencelock


def test_the_default_is_the_first_thousand_names() -> None:
    with fencelock.connect("memory:") as client:
        leases = [client.lock(f"{number:04}", ttl=300).acquire() for number in range(1001)]
        assert [lock.name for lock in client.list()] == [lease.name for lease in leases[:1000]]
        assert len(client.list(limit=2000)) == len(leases)
        assert client.list(limit=0) == []


@pytest.mark.parametrize(("pattern", "limit"), [(b"*", 1), ("\ud800", 1), ("*", -1), ("*", None)])
def test_bad_arguments_are_refused(pattern: Any, limit: Any) -> None:
    with fencelock.connect("memory:") as client, pytest.raises(fencelock.InvalidArgumentError):
        client.list(pattern, limit=limit)
