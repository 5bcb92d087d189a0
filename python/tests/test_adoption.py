"""`Lease.detach` and `Client.adopt`."""

import logging
import threading
from typing import Any

import anyio
import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT


@pytest.mark.parametrize("confirm_release", [True, False])
def test_a_scope_leaves_a_detached_lease_alone(
    client: fencelock.Client, name: str, confirm_release: bool, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "fencelock")
    lost: list[fencelock.Lease] = []
    lock = client.lock(name, ttl=600, confirm_release=confirm_release, on_lost=lost.append)
    with lock as lease:
        text = lease.detach()
    assert (lease.is_held(), lease.lost_reason()) == (False, None)
    assert lock.try_acquire() is None
    notified = threading.Event()
    adopted = client.adopt(text, ttl=600, label="worker", on_lost=lambda _: notified.set())
    holder = client.inspect(name).holder
    assert holder is not None
    assert (holder.label, holder.ttl, holder.fence) == ("worker", 600, adopted.fence)
    assert adopted.fence > lease.fence
    with pytest.raises(fencelock.LockLostError) as refused:
        client.adopt(text)
    assert refused.value.reason == "refused"
    client.force_release(name)
    assert notified.wait(HANG_LIMIT)
    assert lost == []
    assert text.split(".")[0] not in f"{caplog.text} {refused.value} {adopted} {adopted._lock}"


def test_a_lease_is_adopted_inside_its_old_scope(client: fencelock.Client, name: str) -> None:
    with client.lock(name, ttl=600) as lease:
        adopted = client.adopt(lease.detach(keep=1200), ttl=600)
    adopted.release()


def test_a_scope_releases_a_lease_that_was_not_detached(
    client: fencelock.Client, name: str
) -> None:
    keeps: list[Any] = ["1", -1, 0, 10**6]
    with client.lock(name, ttl=600) as lease:
        for keep in keeps:
            with pytest.raises(fencelock.InvalidArgumentError, match="keep"):
                lease.detach(keep)
        lease.check()
    with pytest.raises(fencelock.UnsupportedError), client.lock(name, slots=2) as lease:
        lease.detach()
    assert client.inspect(name).holder is None


def test_a_damaged_text_is_not_shown(client: fencelock.Client) -> None:
    texts: list[Any] = ["secret", b"secret", None, "secret\ud800"]
    for text in texts:
        with pytest.raises(fencelock.InvalidArgumentError) as caught:
            client.adopt(text)
        assert "secret" not in str(caught.value)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("confirm_release", [True, False])
def test_a_task_detaches_and_adopts(
    url: str, name: str, backend: str, confirm_release: bool
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            async with client.lock(name, ttl=600, confirm_release=confirm_release) as lease:
                text = await lease.detach()
                assert await lease.wait_lost() is None
            with pytest.raises(fencelock.LockLostError):
                async with client.adopt(text, ttl=600) as adopted:
                    assert adopted.fence > lease.fence
                    await client.force_release(name)
                    await anyio.sleep_forever()
            assert adopted.lost_reason() == "refused"

    anyio.run(main, backend=backend)
