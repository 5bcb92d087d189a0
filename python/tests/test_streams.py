"""The generator of a decorated function's streaming response runs under the function's lock."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterator
from typing import Any

import flask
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
from django_project import read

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


def serve_by_flask(view: Any, method: str = "GET") -> Any:
    app = flask.Flask("shop")
    app.add_url_rule("/", "view", view)
    app.testing = True
    return app.test_client().open("/", method=method)


FLASK_RESULTS: dict[str, Any] = {
    "plain": flask.Response,
    "with context": lambda rows: flask.Response(flask.stream_with_context(rows)),
    "with status": lambda rows: (flask.Response(rows), 201),
    "passthrough": lambda rows: flask.Response((x.encode() for x in rows), direct_passthrough=True),
}


@each_decorator
@pytest.mark.parametrize("respond", FLASK_RESULTS.values(), ids=list(FLASK_RESULTS))
def test_flasks_response_holds_the_lock(
    client: fencelock.Client, method: str, respond: Any
) -> None:
    view = getattr(client, method)("a", ttl=600)(lambda: respond(states(client)))
    assert serve_by_flask(view).text == "heldheld"
    wait_until_free(client)


@each_decorator
@pytest.mark.parametrize("rest", [None, (201,), ({"Content-Type": "text/csv"},)])
def test_flasks_bare_generator_holds_the_lock(
    client: fencelock.Client, method: str, rest: Any
) -> None:
    @getattr(client, method)("a", ttl=600)  # type: ignore[untyped-decorator]
    def view() -> Any:
        return states(client) if rest is None else (states(client), *rest)

    served = serve_by_flask(view)
    assert (served.text, served.status_code) == ("heldheld", 201 if rest == (201,) else 200)
    wait_until_free(client)
    serve_by_flask(view, "HEAD").close()
    wait_until_free(client)


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_closing_flasks_response_releases_the_lock(client: fencelock.Client, method: str) -> None:
    rows = states(client)
    response = client.locked("a", ttl=600)(lambda: flask.Response(rows))()
    served = serve_by_flask(lambda: response, method)
    assert state(client) == "held"
    served.close()
    wait_until_free(client)
    assert not list(rows)


@pytest.mark.parametrize("respond", [StreamingHttpResponse, flask.Response])
def test_the_stream_has_the_current_lease(client: fencelock.Client, respond: Any) -> None:
    names: list[str] = []

    def rows() -> Iterator[str]:
        try:
            yield fencelock.current_lease().name
        finally:
            names.append(fencelock.current_lease().name)

    response = client.locked("outer")(client.locked("a")(lambda: respond(rows())))()
    chunks = response.iter_encoded() if respond is flask.Response else iter(response)
    assert next(chunks) == b"a"
    with pytest.raises(fencelock.NotHeldError):
        fencelock.current_lease()
    response.close()
    assert names == ["a"]


@pytest.mark.parametrize("is_async", [False, True])
def test_starlettes_stream_has_the_current_lease(url: str, is_async: bool) -> None:
    def rows() -> Iterator[str]:
        yield fencelock.aio.current_lease().name

    async def rows_async() -> AsyncIterator[str]:
        yield fencelock.aio.current_lease().name

    async def handler() -> StreamingResponse:
        return StreamingResponse(rows_async() if is_async else rows())

    async def main() -> list[object]:
        async with fencelock.aio.connect(url) as locks:
            response = await locks.locked("a")(handler)()
            return [chunk async for chunk in response.body_iterator]

    assert asyncio.run(main()) == ["a"]


def test_a_generator_that_has_begun_holds_the_lock(client: fencelock.Client) -> None:
    rows = states(client)
    next(rows)
    assert export(client, rows).getvalue() == b"held"


def test_a_list_or_a_file_needs_no_lock(client: fencelock.Client) -> None:
    with open(os.devnull, "rb") as file:
        responses = export(client, ["a"]), client.locked("a")(lambda: FileResponse(file))()
        assert (len(responses), state(client)) == (2, "free")
    response = client.locked("a")(lambda: flask.Response(["a"]))()
    assert (state(client), response.data) == ("free", b"a")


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
    rows = states(client)
    with transaction.atomic():
        response: Any = client.locked("a")(lambda: read() or StreamingHttpResponse(rows))()
    assert response.getvalue() == b"heldheld"
    wait_until_free(client)
    with transaction.atomic():
        export(client, (read() or b"" for _ in "1")).getvalue()
        with client.lock("a") as lease:
            assert lease._was_kept
    assert state(client) == "free"
