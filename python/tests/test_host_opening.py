"""Processes that create the same store at the same moment."""

import os
from pathlib import Path

import pytest

import fencelock
from conftest import FORK_IS_MEANT, HANG_LIMIT, LONG

pytestmark = [pytest.mark.ci, pytest.mark.file, pytest.mark.unix("fork")]
ROUNDS = 40 if LONG else 5
PROCESSES = 8


def take(store: Path, gate: int) -> int:
    """Acquires a lock in a forked child once the pipe `gate` closes. Returns its exit status."""
    os.read(gate, 1)
    try:
        with fencelock.connect(f"file:{store}", connect_timeout=HANG_LIMIT) as client:
            client.lock("a").acquire(timeout=HANG_LIMIT).release()
    except fencelock.FencelockError as error:
        os.write(2, f"{error}\n".encode())
        return 1
    return 0


@pytest.mark.filterwarnings(FORK_IS_MEANT)
def test_concurrent_creation_of_a_store_succeeds(tmp_path: Path) -> None:
    for number in range(ROUNDS):
        store = tmp_path / f"{number}.db"
        gate, opener = os.pipe()
        children = []
        for _ in range(PROCESSES):
            child = os.fork()
            if child == 0:
                os.close(opener)
                os._exit(take(store, gate))
            children.append(child)
        os.close(opener)
        os.close(gate)
        assert [os.waitpid(child, 0)[1] for child in children] == [0] * PROCESSES
