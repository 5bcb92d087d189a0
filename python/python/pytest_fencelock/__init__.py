"""The pytest plugin: locks for tests, without a server.

pytest loads this package in every project that has fencelock installed. So it is separate from the
package `fencelock`, imports that only on demand, and does nothing unless a test or a setting
enables it.

Each pytest process has one `file:` store. A test's child processes share it, and the workers of
pytest-xdist don't. The store stays the same for all tests, as programs keep their clients.
"""

from __future__ import annotations

import atexit
import os
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from fencelock import Client

_URL_VARIABLE = "FENCELOCK_URL"
_AUTOUSE_SETTING = "fencelock_autouse"
_STORE_URL_KEY = pytest.StashKey[str]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the setting `fencelock_autouse`."""
    text = "give all tests, and clients that are made at import, fencelock's test store"
    parser.addini(_AUTOUSE_SETTING, text, type="bool", default=False)


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Iterator[None]:
    """Sets the URL before `conftest.py` or pytest-django imports the program."""
    _enable_autouse(early_config)
    yield


def pytest_configure(config: pytest.Config) -> None:
    """Sets the URL if a `conftest.py` loaded the plugin, too late for the previous hook."""
    _enable_autouse(config)


def _enable_autouse(config: pytest.Config) -> None:
    if _STORE_URL_KEY in config.stash or not config.getini(_AUTOUSE_SETTING):
        return
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    patch.setenv(_URL_VARIABLE, _store_url(config))
    config.pluginmanager.register(_AutousePlugin(), "fencelock-autouse")


class _AutousePlugin:
    """A separate plugin, so that only projects with `fencelock_autouse` get the autouse fixture."""

    @pytest.fixture(autouse=True)
    def _fencelock_autouse(self, fencelock_url: str) -> None:
        """Gives each test the fixture `fencelock_url`."""


def _store_url(config: pytest.Config) -> str:
    """Returns the URL of this process's store. The first call makes its folder."""
    if _STORE_URL_KEY not in config.stash:
        import pathlib
        import shutil
        import tempfile

        folder, creator_pid = tempfile.mkdtemp(prefix="pytest-fencelock-"), os.getpid()

        @atexit.register
        def remove() -> None:
            # A forked child may run this function, too.
            if os.getpid() == creator_pid:
                shutil.rmtree(folder, ignore_errors=True)

        config.stash[_STORE_URL_KEY] = pathlib.Path(folder, "locks.db").as_uri()
    return config.stash[_STORE_URL_KEY]


@pytest.fixture(scope="session")
def _fencelock_operator(pytestconfig: pytest.Config) -> Iterator[Client]:
    """The client that frees locks after each test."""
    import fencelock

    with fencelock.connect(_store_url(pytestconfig), lazy=True) as client:
        yield client


@pytest.fixture
def fencelock_url(pytestconfig: pytest.Config, _fencelock_operator: Client) -> Iterator[str]:
    """Sets FENCELOCK_URL to a private store, and returns it.

    After the test, its locks are free, and its jobs of `once` and `every` are forgotten.
    """
    from fencelock._api._base import LeaseBase

    names: set[str] = set()
    original_init = LeaseBase.__init__

    def init_and_record(lease: LeaseBase, native: Any, lock: Any) -> None:  # noqa: ANN401
        original_init(lease, native, lock)
        server, prefix, _ = lock._key
        if server == _fencelock_operator.server:
            names.add(prefix + lease.name)

    # The test's own `monkeypatch.undo()` must not bring the real server back.
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(_URL_VARIABLE, _store_url(pytestconfig))
        patch.setattr(LeaseBase, "__init__", init_and_record)
        yield _store_url(pytestconfig)
    # A `FileLock` also has the system's lock, which the store can't free.
    if (files := sys.modules.get("fencelock.filelock._holds")) is not None:
        for hold in files.held.copy().values():
            if hold.lease and hold.lease._lock._key[1] + hold.lease.name in names:
                hold.unlock()
    for name in sorted(names):
        _fencelock_operator.force_release(name)
        # A job leaves a done marker. One of `once` holds NAME@TICK. A name has at most 512 bytes.
        for marker in [f"{name}:every:done", *([f"{name}:done"] if "@" in name else [])]:
            if len(marker.encode()) <= 512:
                _fencelock_operator.force_release(marker)


@pytest.fixture
def fencelock_client(fencelock_url: str) -> Iterator[Client]:
    """A client connected to `fencelock_url`, to act as another holder or as an operator."""
    import fencelock

    with fencelock.connect(fencelock_url) as client:
        yield client
