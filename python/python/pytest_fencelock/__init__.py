"""The pytest plugin: locks for tests, without a server.

pytest loads this package in every project that has fencelock. So it stands beside the package
`fencelock`, imports that only on demand, and does nothing unless a test or the settings ask.

Each pytest process has one `file:` store. Worker processes of a test share it, and the workers of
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

_VARIABLE = "FENCELOCK_URL"
_SETTING = "fencelock_autouse"
_URL = pytest.StashKey[str]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the setting `fencelock_autouse`."""
    text = "give all tests, and clients that are made at import, fencelock's test store"
    parser.addini(_SETTING, text, type="bool", default=False)


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Iterator[None]:
    """Sets the URL before `conftest.py` or pytest-django imports the program."""
    _turn_on(early_config)
    yield


def pytest_configure(config: pytest.Config) -> None:
    """Sets the URL if a `conftest.py` has loaded the plugin, which is too late for the above."""
    _turn_on(config)


def _turn_on(config: pytest.Config) -> None:
    if _URL in config.stash or not config.getini(_SETTING):
        return
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    patch.setenv(_VARIABLE, _store(config))
    config.pluginmanager.register(_ForAllTests(), "fencelock-autouse")


class _ForAllTests:
    """A plugin of its own, so that other projects get no automatic fixture."""

    @pytest.fixture(autouse=True)
    def _fencelock_autouse(self, fencelock_url: str) -> None:
        """Gives each test the fixture `fencelock_url`."""


def _store(config: pytest.Config) -> str:
    """Returns the URL of this process's store. The first call makes its folder."""
    if _URL not in config.stash:
        import pathlib
        import shutil
        import tempfile

        folder, maker = tempfile.mkdtemp(prefix="pytest-fencelock-"), os.getpid()

        @atexit.register
        def remove() -> None:
            # A forked child may run this function, too.
            if os.getpid() == maker:
                shutil.rmtree(folder, ignore_errors=True)

        config.stash[_URL] = pathlib.Path(folder, "locks.db").as_uri()
    return config.stash[_URL]


@pytest.fixture(scope="session")
def _fencelock_operator(pytestconfig: pytest.Config) -> Iterator[Client]:
    """The client that frees locks after each test."""
    import fencelock

    with fencelock.connect(_store(pytestconfig), lazy=True) as client:
        yield client


@pytest.fixture
def fencelock_url(pytestconfig: pytest.Config, _fencelock_operator: Client) -> Iterator[str]:
    """Sets FENCELOCK_URL to a private store, and returns it.

    After the test, its locks are free, and its jobs of `once` are forgotten.
    """
    from fencelock._shared import LeaseBase

    names: set[str] = set()
    begin = LeaseBase.__init__

    def begin_and_remember(lease: LeaseBase, native: Any, lock: Any) -> None:  # noqa: ANN401
        begin(lease, native, lock)
        server, prefix, _ = lock._key
        if server == _fencelock_operator.server:
            names.add(prefix + lease.name)

    # The test's own `monkeypatch.undo()` must not bring the real server back.
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(_VARIABLE, _store(pytestconfig))
        patch.setattr(LeaseBase, "__init__", begin_and_remember)
        yield _store(pytestconfig)
    # A `FileLock` also has the system's lock, which the store can't free.
    if (files := sys.modules.get("fencelock.filelock._holds")) is not None:
        for hold in files.held.copy().values():
            if hold.lease and hold.lease._lock._key[1] + hold.lease.name in names:
                hold.unlock()
    for name in sorted(names):
        _fencelock_operator.force_release(name)
        # A job of `once` holds NAME@TICK, and leaves this mark. A name has at most 512 bytes.
        if "@" in name and len((mark := f"{name}:done").encode()) <= 512:
            _fencelock_operator.force_release(mark)


@pytest.fixture
def fencelock_client(fencelock_url: str) -> Iterator[Client]:
    """A client of `fencelock_url`, to play another holder or an operator."""
    import fencelock

    with fencelock.connect(fencelock_url) as client:
        yield client
