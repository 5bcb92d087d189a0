"""Processes that create the same store at the same moment."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

import fencelock
from conftest import FORK_IS_MEANT

pytestmark = [pytest.mark.file, pytest.mark.unix("fork")]
ROUNDS = 40
PROCESSES = 8


def take(store: Path, at: float) -> int:
    """Acquires a lock in a forked child at the time `at`. Returns the child's exit status."""
    while time.monotonic() < at:
        pass
    try:
        with fencelock.connect(f"file:{store}") as client:
            client.lock("a").acquire(timeout=60).release()
    except fencelock.FencelockError as error:
        os.write(2, f"{error}\n".encode())
        return 1
    return 0


@pytest.mark.filterwarnings(FORK_IS_MEANT)
def test_concurrent_creation_of_a_store_succeeds(tmp_path: Path) -> None:
    for number in range(ROUNDS):
        store, at = tmp_path / f"{number}.db", time.monotonic() + 0.01
        children = []
        for _ in range(PROCESSES):
            child = os.fork()
            if child == 0:
                os._exit(take(store, at))
            children.append(child)
        assert [os.waitpid(child, 0)[1] for child in children] == [0] * PROCESSES
