"""Fixtures for the Windows build under wine. scripts/test/windows.sh runs these tests."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from metrics import server
from shell import Terminal
from stage import PROGRAMS, Stage


@pytest.fixture(autouse=True)
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Stage]:
    stage = Stage()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FENCELOCK_URL", f"file:{tmp_path}/locks.db")
    monkeypatch.setenv("ACTOR_PORT", str(stage.listener.getsockname()[1]))
    monkeypatch.setenv("WINEPATH", f"Z:{PROGRAMS}".replace("/", "\\"))
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    # A crash of wine's server ends all processes. This first actor lets `close` detect that.
    stage.shell()
    yield stage
    stage.close()


@pytest.fixture
def redis(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with server() as url:
        monkeypatch.setenv("FENCELOCK_URL", url)
        yield
        stage.close()


@pytest.fixture(params=["file", "redis"])
def each_store(request: pytest.FixtureRequest) -> None:
    if request.param == "redis":
        request.getfixturevalue("redis")


@pytest.fixture
def terminal(stage: Stage) -> Iterator[Terminal]:
    """A terminal, which wine presents as a console."""
    terminal = Terminal()
    yield terminal
    try:
        stage.close()
    finally:
        os.close(terminal.terminal)
        os.waitpid(terminal.pid, 0)
