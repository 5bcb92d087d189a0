"""`FencedFile`, for threads, event loops and greenlets."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import anyio
import pytest

import fencelock
import fencelock.aio
from conftest import Program

needs_fifo = pytest.mark.unix("a named pipe")


def test_a_newer_holder_shuts_the_older_one_out(
    client: fencelock.Client, name: str, tmp_path: Path
) -> None:
    path = tmp_path / "report"
    with client.lock(name, ttl=600) as lease:
        old = fencelock.FencedFile(path, lease)
        assert old.read() is None
        contents: list[Any] = [b"", bytearray(b"\0"), memoryview(b"\xff")]
        for content in contents:
            old.replace(content)
            assert old.read() == content
        old.replace("é")
    with pytest.raises(fencelock.NotHeldError):
        fencelock.FencedFile(path, lease)
    new = fencelock.FencedFile(os.fsencode(path), fence=lease.fence + 1)
    for late in (old.read, lambda: old.replace("late")):
        with pytest.raises(fencelock.LockLostError) as refused:
            late()
        assert (refused.value.reason, refused.value.lock) == ("refused", name)
    assert new.read() == "é".encode()


def test_bad_arguments_say_what_to_write(tmp_path: Path) -> None:
    path = tmp_path / "report"
    cases: list[tuple[dict[str, Any], str]] = [
        ({}, "either a lease"),
        ({"lease": 7}, "fence="),
        ({"fence": 0}, "fencing token"),
        ({"fence": 1.0}, "as an int"),
        ({"path": 3, "fence": 1}, "str or Path"),
        ({"path": tmp_path / "missing" / "report", "fence": 1}, "folder that exists"),
    ]
    for arguments, advice in cases:
        given: dict[str, Any] = {"path": path} | arguments
        with pytest.raises(fencelock.InvalidArgumentError, match=advice):
            fencelock.FencedFile(**given)
    contents: list[Any] = [5, None, "\ud800"]
    for content in contents:
        with pytest.raises(fencelock.InvalidArgumentError, match="bytes"):
            fencelock.FencedFile(path, fence=1).replace(content)
    assert not path.exists()


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_tasks_read_and_replace(backend: str, tmp_path: Path) -> None:
    path = tmp_path / "report"

    async def main() -> None:
        old = fencelock.aio.FencedFile(path, fence=1)
        assert await old.read() is None
        with anyio.CancelScope() as scope:
            scope.cancel()
            await old.replace("é")
        assert path.read_bytes() == "é".encode()
        new = await fencelock.aio.FencedFile(path, fence=2)
        with pytest.raises(fencelock.LockLostError):
            await old.replace("late")
        with pytest.raises(fencelock.LockLostError):
            await fencelock.aio.FencedFile(path, fence=1)
        assert await new.read() == "é".encode()

    anyio.run(main, backend=backend)


@needs_fifo
def test_a_slow_read_blocks_no_task(tmp_path: Path) -> None:
    async def main() -> None:
        file = await fencelock.aio.FencedFile(path, fence=1)
        reading = asyncio.create_task(file.read())
        await asyncio.sleep(0)
        path.write_bytes(b"slow")
        assert await reading == b"slow"

    os.mkfifo(path := tmp_path / "pipe")
    asyncio.run(main())


SLOW_READ = """
{setup}
import os, pathlib, threading, time
import fencelock

os.mkfifo(path := pathlib.Path(__file__ + ".pipe"))
file = fencelock.FencedFile(path, fence=1)
reader = threading.Thread(target=lambda: print(file.read()))
reader.start()
time.sleep(0)
path.write_bytes(b"slow")
reader.join()
file.replace("plain")
print(file.read())
"""


@needs_fifo
@pytest.mark.file
@pytest.mark.parametrize("setup", ["", "from gevent import monkey; monkey.patch_all()"])
def test_a_slow_read_blocks_no_thread_or_greenlet(
    program: Callable[[str], Program], setup: str
) -> None:
    assert program(SLOW_READ.format(setup=setup)).end() == (0, "b'slow'\nb'plain'\n")
