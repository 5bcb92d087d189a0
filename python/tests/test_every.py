"""The Python-specific behaviour of `every`."""

import asyncio
import inspect
from datetime import timedelta
from typing import Any
from unittest import mock

import pytest

import fencelock
import fencelock.aio
from conftest import Run

HOUR = 3600


async def coroutine() -> None:
    raise AssertionError


@pytest.mark.parametrize("job", [coroutine, None])
def test_a_job_that_a_call_would_not_run_is_refused(
    client: fencelock.Client, name: str, job: Any
) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match="the job is"):
        client.every(name, HOUR, job)
    with pytest.raises(fencelock.InvalidArgumentError, match="the job is"):
        client.every(name, HOUR)(job)
    assert client.every(name, timedelta(hours=1), lambda: None)


def test_a_job_that_exits_or_is_cancelled_warns(caplog: pytest.LogCaptureFixture) -> None:
    def leave() -> None:
        raise SystemExit(0)

    async def cancel() -> None:
        raise asyncio.CancelledError

    async def main() -> None:
        async with fencelock.aio.connect("memory:") as client:
            with pytest.raises(asyncio.CancelledError):
                await client.once("cancelled", "1", cancel)

    with fencelock.connect("memory:") as client, pytest.raises(SystemExit):
        client.every("exiting", HOUR, leave)
    asyncio.run(main())
    assert "was ended by SystemExit" in caplog.text
    assert "was ended by CancelledError" in caplog.text


def test_a_job_that_only_returns_its_work_has_failed(
    run: Run, client: fencelock.Client, url: str, name: str
) -> None:
    def job() -> object:
        return (print(row) for row in range(3))

    async def main() -> None:
        async with fencelock.aio.connect(url) as other:
            await other.every(name, HOUR, job)

    with pytest.raises(TypeError, match="never ran"):
        client.every(name, HOUR, job)
    with pytest.raises(TypeError, match="never ran"):
        run(main())
    assert client.every(name, HOUR, lambda: None)


def test_a_job_may_return_a_context_manager(run: Run, url: str, name: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            assert await client.every(name, HOUR, mock.AsyncMock(return_value=mock.MagicMock()))

    run(main())


def test_a_decorator_checks_its_period_before_the_first_call(client: fencelock.Client) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match="the period is"):
        client.every("cleanup", 0)


def test_a_decorated_function_keeps_its_arguments_and_gets_the_lease(
    client: fencelock.Client, name: str
) -> None:
    calls = []

    @client.every(name, HOUR)
    def clean(table: str, lease: fencelock.Lease, days: int = 30, *more: int) -> None:
        """Cleans."""
        calls.append((table, lease.is_held(), days, more))

    assert (clean.__name__, clean.__doc__) == ("clean", "Cleans.")
    assert list(inspect.signature(clean).parameters) == ["table", "days", "more"]
    assert [clean("orders", 7, 1), clean(table="carts")] == [True, False]
    assert calls == [("orders", True, 7, (1,))]
    with pytest.raises(TypeError, match="table"):
        clean()


def test_a_method_can_be_decorated(client: fencelock.Client, name: str) -> None:
    class Janitor:
        runs = 0

        @client.every(name, HOUR)
        def clean(self) -> None:
            self.runs += 1

    janitor = Janitor()
    assert [janitor.clean(), janitor.clean(), janitor.runs] == [True, False, 1]


def test_the_jobs_own_timeout_is_not_a_skip(client: fencelock.Client, name: str) -> None:
    with client.lock(f"{name}-inner").acquire(), pytest.raises(fencelock.AcquireTimeoutError):
        client.every(name, HOUR, lambda: client.lock(f"{name}-inner").acquire(timeout=0))
    assert client.every(name, HOUR, lambda: None)


def test_a_cancelled_or_lost_job_is_run_by_the_next_caller(run: Run, url: str, name: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            started = asyncio.Event()

            async def hang() -> None:
                started.set()
                await asyncio.Event().wait()

            task = asyncio.create_task(client.every(name, HOUR, hang))
            await started.wait()
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            with pytest.raises(fencelock.LockLostError):
                await client.every(name, HOUR, hang, max_hold=1)
            await (await client.lock(name).acquire()).release()

            @client.every(name, HOUR)
            async def clean(lease: fencelock.aio.Lease) -> None:
                lease.check()

            # Schedulers await only what they take for a coroutine function.
            assert inspect.iscoroutinefunction(clean)
            assert inspect.iscoroutinefunction(client.every)
            assert list(inspect.signature(client.every).parameters)[:3] == ["name", "period", "job"]
            assert [await clean(), await clean()] == [True, False]

    run(main())
