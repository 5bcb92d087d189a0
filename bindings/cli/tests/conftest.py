"""Each test gets its own `file:` store and working folder."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from shell import PROGRAM, Terminal


@pytest.fixture(autouse=True)
def workdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FENCELOCK_URL", f"file:{tmp_path}/locks")
    return tmp_path


@pytest.fixture
def start() -> Iterator[Callable[..., subprocess.Popen[str]]]:
    running: list[subprocess.Popen[str]] = []

    def begin(*words: str) -> subprocess.Popen[str]:
        command = [PROGRAM, *words]
        running.append(
            subprocess.Popen(command, text=True, stderr=subprocess.PIPE, process_group=0)
        )
        return running[-1]

    yield begin
    for process in running:
        process.kill()
        process.communicate()


@pytest.fixture
def terminal() -> Iterator[Terminal]:
    terminal = Terminal()
    yield terminal
    os.kill(terminal.pid, signal.SIGKILL)
    os.close(terminal.terminal)
    os.waitpid(terminal.pid, 0)
