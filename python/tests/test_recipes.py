"""The Python-specific behaviour of `once`, `lock_all` and shared locks."""

import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import Run, eventually


async def coroutine() -> None:
    raise AssertionError


def generator() -> Iterator[None]:
    yield


async def async_generator() -> AsyncIterator[None]:
    yield


@pytest.mark.parametrize("job", [coroutine, generator, async_generator, None])
def test_a_job_that_a_call_would_not_run_is_refused(
    client: fencelock.Client, name: str, job: Any
) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match="the job is"):
        client.once(name, "monday", job)
    assert client.once(name, "monday", lambda: None)


def test_a_job_of_a_task_may_be_a_plain_function(run: Run, url: str, name: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            ran: list[str] = []
            assert await client.once(name, "monday", lambda: ran.append("plain"))
            assert not await client.once(name, "monday", lambda: ran.append("again"))
            assert ran == ["plain"]
            with pytest.raises(fencelock.InvalidArgumentError, match="the job is"):
                await client.once(name, "tuesday", generator)

    run(main())


def test_lock_all_rejects_other_types(client: fencelock.Client, name: str) -> None:
    locks: Any = [name.encode()]
    with pytest.raises(fencelock.InvalidArgumentError, match="another one of fencelock:"):
        client.lock_all(locks)


def test_a_nested_readers_error_mentions_the_waiting_writer(
    client: fencelock.Client, name: str
) -> None:
    reading = client.lock(name, shared=True)
    assert "shared" in repr(reading)
    writer = threading.Thread(target=lambda: client.lock(name).acquire().release())
    with reading:
        with client.lock(name, shared=True):
            pass
        writer.start()
        eventually(lambda: client.inspect(name).waiters, "somebody waits to write")
        with pytest.raises(fencelock.WouldDeadlockError, match="waits to write"):
            client.lock(name, shared=True).acquire()
    writer.join()
