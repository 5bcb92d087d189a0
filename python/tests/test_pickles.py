"""A pickle names the module of each class and function, so these can't move between releases.

The files in `pickles/` were written by the Python code of the release that each is named after.
"""

from __future__ import annotations

import pickle
import pickletools
import pkgutil
from pathlib import Path

import pytest

from fencelock import DistributedLock

FOLDER = Path(__file__).parent / "pickles"


class OwnProvider:
    """The `credential_provider` of the Redis client in `d5c6ccda-provider.pickle`."""

    def get_credentials(self) -> tuple[str, str]:
        return "user", "password"


def stored(name: str) -> bytes:
    return (FOLDER / f"{name}.pickle").read_bytes()


def names_in(data: bytes) -> set[object]:
    """Returns the classes and functions that a pickle of protocol 0 names, with their modules."""
    return {name for code, name, _ in pickletools.genops(data) if code.name == "GLOBAL"}


@pytest.mark.parametrize("release", ["5500d9b", "f35c339", "ef130c7e", "d5c6ccda"])
def test_a_stored_lock_with_a_url_works(release: str) -> None:
    lock = pickle.loads(stored(f"{release}-url"))
    assert isinstance(lock, DistributedLock)
    with lock:
        assert (lock.lock_name, lock.owned()) == ("orders", True)


@pytest.mark.parametrize("name", ["ef130c7e-client", "d5c6ccda-client", "d5c6ccda-provider"])
def test_a_stored_lock_keeps_the_server_of_its_redis_client(name: str) -> None:
    lock = pickle.loads(stored(name))
    assert lock._current_client().server.startswith("redis://a.test:6379/1")


def test_stored_classes_and_functions_are_the_public_ones() -> None:
    """Dask and Ray pickle a program's functions with the public names that they use."""
    found = pickle.loads(stored("d5c6ccda-names"))
    assert "fencelock.aio.current_lease" in found
    assert found == {name: pkgutil.resolve_name(name) for name in found}


@pytest.mark.parametrize("kind", ["url", "client", "provider", "names"])
def test_a_new_pickle_names_only_what_the_last_release_has(kind: str) -> None:
    """During an upgrade, a new process may send a pickle to an old one."""
    old = stored(f"d5c6ccda-{kind}")
    assert names_in(pickle.dumps(pickle.loads(old), 0)) == names_in(old)
