"""The generator of a decorated function's streaming response runs under the function's lock."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
from django.db import transaction
from django.http import FileResponse, StreamingHttpResponse
from starlette.requests import ClientDisconnect
from starlette.responses import StreamingResponse

import fencelock
import fencelock.aio
from conftest import eventually
from django_project import committed as committed
from django_project import database as database

pytestmark = pytest.mark.file

each_decorator = pytest.mark.parametrize("method", ["lock", "locked"])


def state(client: fencelock.Client, name: str = "a") -> str:
    return "held" if client.inspect(name).holder else "free"


def states(client: fencelock.Client) -> Iterator[str]:
    yield state(client)
    yield state(client)


async def states_async(client: fencelock.Client) -> AsyncIterator[str]:
    for one in states(client):
        yield one


def export(client: fencelock.Client, content: Any, method: str = "locked") -> Any:
    return getattr(client, method)("a", ttl=600)(lambda: StreamingHttpResponse(content))()


def wait_until_free(client: fencelock.Client) -> None:
    eventually(lambda: state(client) == "free", "the release")


@each_decorator
@pytest.mark.parametrize("end", ["read", "close", "close unread", "drop"])
def test_djangos_response_holds_the_lock(client: fencelock.Client, method: str, end: str) -> None:
    response = export(client, states(client), method)
    assert state(client) == "held"
    if end == "read":
        assert response.getvalue() == b"heldheld"
    elif end == "drop":
        del response
    else:
        assert end == "close unread" or next(iter(response)) == b"held"
        response.close()
    wait_until_free(client)


def test_djangos_asynchronous_content_holds_the_lock(client: fencelock.Client) -> None:
    async def read() -> list[bytes]:
        return [chunk async for chunk in response]

    response = export(client, states_async(client))
    assert asyncio.run(read()) == [b"held", b"held"]
    wait_until_free(client)


@each_decorator
@pytest.mark.parametrize("content", [states, states_async])
@pytest.mark.parametrize("sent_at_disconnect", [0, 2, None])
def test_starlettes_response_holds_the_lock(
    client: fencelock.Client, url: str, method: str, content: Any, sent_at_disconnect: int | None
) -> None:
    sent: list[object] = []

    async def send(message: dict[str, object]) -> None:
        if len(sent) == sent_at_disconnect:
            raise OSError
        sent.append(message.get("body"))

    async def handler() -> StreamingResponse:
        return StreamingResponse(content(client))

    async def main() -> None:
        async with fencelock.aio.connect(url) as locks:
            decorate = getattr(locks, method)
            response = await decorate("b", ttl=600)(decorate("a", ttl=600)(handler))()
            try:
                await response({"type": "http", "asgi": {"spec_version": "2.4"}}, None, send)
            except ClientDisconnect:
                assert sent_at_disconnect is not None
            await asyncio.to_thread(eventually, lambda: not client.list("*"))

    asyncio.run(main())
    assert sent == [None, b"held", b"held", b""][:sent_at_disconnect]


def test_a_list_or_a_file_needs_no_lock(client: fencelock.Client) -> None:
    with open(os.devnull, "rb") as file:
        responses = export(client, ["a"]), client.locked("a")(lambda: FileResponse(file))()
        assert (len(responses), state(client)) == (2, "free")


def test_a_loss_ends_the_stream(client: fencelock.Client) -> None:
    leases: list[fencelock.Lease] = []

    @client.locked("a")
    def view() -> Any:
        leases.append(fencelock.current_lease())
        return StreamingHttpResponse(states(client))

    chunks = iter(view())
    next(chunks)
    client.force_release("a")
    eventually(leases[0].lost_reason)
    with pytest.raises(fencelock.LockLostError):
        next(chunks)


@pytest.mark.parametrize("call", ["acquire", "try_acquire"])
def test_the_generator_may_take_the_lock_itself(client: fencelock.Client, call: str) -> None:
    def rows() -> Iterator[str]:
        with getattr(client.lock("a"), call)():
            yield from states(client)

    assert export(client, rows()).getvalue() == b"heldheld"
    assert state(client) == "free"


def test_an_unread_response_does_not_block_its_own_caller(client: fencelock.Client) -> None:
    first, second = (export(client, states(client)) for _ in "12")
    assert second.getvalue() == b"heldheld"
    with pytest.raises(fencelock.NotHeldError, match="read or close the response first"):
        first.getvalue()


def test_the_lock_outlasts_both_the_stream_and_a_transaction(client: fencelock.Client) -> None:
    with transaction.atomic():
        response = export(client, states(client))
    assert response.getvalue() == b"heldheld"
    wait_until_free(client)
    with transaction.atomic():
        response = export(client, states(client))
        response.getvalue()
        with client.lock("a") as lease:
            assert lease._was_kept
    assert state(client) == "free"
