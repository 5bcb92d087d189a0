"""The dependency for FastAPI. The tests act as the ASGI server, to see the order of events."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Iterator, MutableMapping
from pathlib import Path
from typing import Annotated, Any

import anyio
import pytest
import sqlalchemy
from fastapi import APIRouter, BackgroundTasks, Depends, FastAPI
from sqlalchemy.orm import Session

import fencelock
from conftest import HANG_LIMIT, Server, eventually
from fencelock import aio
from fencelock.fastapi import Lease, locked

pytestmark = pytest.mark.file

Invoice = Annotated[Lease, locked("invoice-{number}", timeout=0)]


async def call(app: FastAPI, path: str, sent: Callable[[], object] = int) -> tuple[int, Any, Any]:
    """Sends a GET request. Returns the status, body and headers of the response."""
    messages: list[MutableMapping[str, Any]] = []

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": b""}

    async def send(message: MutableMapping[str, Any]) -> None:
        if not messages:
            sent()
        messages.append(message)

    scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
    # From this version on, a streaming response does not poll `receive` for a disconnect.
    await app(scope | {"asgi": {"spec_version": "2.4"}}, receive, send)
    return messages[0]["status"], json.loads(messages[1]["body"]), dict(messages[0]["headers"])


def get(app: FastAPI, path: str, sent: Callable[[], object] = int) -> tuple[int, Any, Any]:
    return asyncio.run(call(app, path, sent))


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("kind", ["async", "sync"])
def test_one_request_at_a_time(client: fencelock.Client, kind: str, backend: str) -> None:
    app, router = FastAPI(), APIRouter()

    @router.get("/async/{number}")
    async def one(number: int, lease: Invoice) -> int:
        return lease.fence

    @router.get("/sync/{number}")
    def other(number: int, lease: Invoice) -> int:
        lease.check()
        return lease.fence

    def request(number: str) -> tuple[int, Any, Any]:
        return anyio.run(call, app, f"/v1/{kind}/{number}", backend=backend)

    app.include_router(router, prefix="/v1")
    with client.lock("invoice-17") as before:
        assert [request(number)[0] for number in ("17", "017", "18")] == [409, 409, 200]
    assert request("17")[1] > before.fence
    assert not client.inspect("invoice-17").holders
    status, body, _ = request("x")
    assert (status, body["detail"][0]["loc"]) == (422, ["path", "number"])


@pytest.mark.parametrize("scope", ["request", "function"])
def test_scope_decides_when_the_lock_is_released(client: fencelock.Client, scope: Any) -> None:
    app, held = FastAPI(), {}

    def record_state(moment: str) -> None:
        held[moment] = bool(client.inspect("a").holders)

    def session(moment: str) -> Any:
        def commit_at_the_end() -> Iterator[None]:
            yield
            record_state(moment)

        return Depends(commit_at_the_end)

    @app.get("/", dependencies=[session("earlier"), locked("a", scope=scope), session("later")])
    def handler() -> None:
        record_state("handler")

    get(app, "/", lambda: record_state("response"))
    record_state("end")
    late = dict.fromkeys(["response", "earlier", "later"], scope == "request")
    assert held == {"handler": True, "end": False} | late


def test_a_loss_changes_the_response_only_if_the_handler_checks(client: fencelock.Client) -> None:
    app = FastAPI()

    @app.get("/{number}")
    async def handler(number: int, lease: Invoice) -> str:
        client.force_release(lease.name)
        await lease.wait_lost()
        await asyncio.sleep(0)
        if number:
            lease.check()
        return "paid"

    assert get(app, "/0")[:2] == (200, "paid")
    assert get(app, "/1")[0] == 503


def test_failures_and_cancels_release(client: fencelock.Client) -> None:
    app = FastAPI()

    @app.get("/{number}")
    async def handler(number: int, lease: Invoice) -> None:
        if number:
            raise KeyError
        scopes[0].cancel()
        await anyio.sleep_forever()

    async def hang_up() -> None:
        with anyio.CancelScope() as scope:
            scopes.append(scope)
            await call(app, "/0")

    scopes: list[anyio.CancelScope] = []
    with pytest.raises(KeyError):
        get(app, "/1")
    asyncio.run(hang_up())
    assert not client.inspect("invoice-0").holders + client.inspect("invoice-1").holders


def test_without_a_server_the_response_is_503(own_server: Server) -> None:
    app, client = FastAPI(), aio.connect(own_server.url, lazy=True, connect_timeout=0.1)
    app.get("/", dependencies=[locked("a", client=client, timeout=0)])(lambda: None)
    own_server.kill()
    status, _, headers = get(app, "/")
    assert (status, headers[b"retry-after"]) == (503, b"5")
    asyncio.run(client.close())


def test_names_and_options_are_validated(client: fencelock.Client) -> None:
    app = FastAPI()

    def name(user: str) -> str:
        return user.lower()

    twice = [locked("a"), locked("a", timeout=HANG_LIMIT)]
    app.get("/twice", dependencies=twice)(lambda: None)
    app.get("/typo/{user}", dependencies=[locked("{usr}")])(lambda: None)
    app.get("/{user}", dependencies=[locked(name, timeout=0, status_code=423)])(lambda: None)
    with client.lock("ann"):
        assert get(app, "/Ann")[0] == 423
    assert get(app, "/" + "x" * 600)[0] == 422
    with pytest.raises(fencelock.InvalidArgumentError, match="no path parameter 'usr'"):
        get(app, "/typo/ann")
    with pytest.raises(fencelock.WouldDeadlockError):
        get(app, "/twice")
    wrong: list[dict[str, Any]] = [{"ttl": 0}, {"timeout": -1}, {"scope": ""}, {"client": client}]
    for options in wrong:
        with pytest.raises(fencelock.InvalidArgumentError):
            locked("a", **options)
    with pytest.raises(fencelock.InvalidArgumentError):
        locked("a-{}")


@pytest.mark.parametrize("scope", ["request", "function"])
def test_a_handler_that_yields_holds_the_lock(client: fencelock.Client, scope: Any) -> None:
    app = FastAPI()

    @app.get("/sync")
    def rows(lease: Annotated[Lease, locked("rows", scope=scope)]) -> Iterator[bool]:
        yield lease.is_held()

    @app.get("/async")
    async def stream(lease: Annotated[Lease, locked("rows", scope=scope)]) -> AsyncIterator[bool]:
        yield lease.is_held()

    for path in ("/sync", "/async"):
        assert get(app, path)[:2] == (200, True)
        assert client.inspect("rows").holder is None


@pytest.mark.parametrize("place", ["router", "earlier", "later", "function"])
@pytest.mark.parametrize("loss", ["none", "handler", "background"])
def test_a_dependency_does_not_commit_after_a_loss(
    client: fencelock.Client, place: str, loss: str
) -> None:
    app, router, commits = FastAPI(), APIRouter(), []

    def session() -> Iterator[None]:
        yield
        commits.append(True)

    async def lose(lease: Lease, moment: str) -> None:
        if loss == moment:
            client.force_release(lease.name)
            await lease.wait_lost()

    lock = locked("a")
    dependencies = {
        "earlier": [Depends(session), lock],
        "later": [lock, Depends(session)],
        "function": [Depends(session, scope="function"), lock],
    }

    @router.get("/", dependencies=dependencies.get(place))
    async def handler(lease: Annotated[Lease, lock], tasks: BackgroundTasks) -> None:
        await lose(lease, "handler")
        tasks.add_task(lose, lease, "background")

    app.include_router(router, dependencies=[Depends(session)] * (place == "router"))
    if loss == "background" and place != "function":
        with pytest.raises((fencelock.LockLostError, RuntimeError), match=r"lost|already started"):
            get(app, "/")
        assert not commits
    else:
        assert (get(app, "/")[0], commits) == ((503, []) if loss == "handler" else (200, [True]))
    assert not client.inspect("a").holders


@pytest.mark.parametrize("first", ["commit", "loss"])
def test_the_commit_of_sqlalchemy_decides_the_response(
    client: fencelock.Client, tmp_path: Path, first: str
) -> None:
    app, engine = FastAPI(), sqlalchemy.create_engine(f"sqlite:///{tmp_path}/shop.db")
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE paid (id)")

    def open_session() -> Iterator[Session]:
        with Session(engine) as session:
            yield session

    @app.get("/{number}")
    def handler(session: Annotated[Session, Depends(open_session)], lease: Invoice) -> None:
        session.execute(sqlalchemy.text("INSERT INTO paid VALUES (1)"))
        if first == "commit":
            session.commit()
        client.force_release(lease.name)
        eventually(lambda: not lease.is_held())
        if first == "loss":
            session.commit()

    status = get(app, "/1")[0]
    with engine.begin() as connection:
        rows = len(connection.exec_driver_sql("SELECT * FROM paid").all())
    engine.dispose()
    assert (status, rows) == ((200, 1) if first == "commit" else (503, 0))


def test_misuse_of_the_dependency_gets_advice(url: str) -> None:
    app = FastAPI()
    with pytest.raises(TypeError, match="already a Depends"):
        locked("a")(lambda: None)
    with pytest.raises(TypeError, match="already a Depends"):
        app.get("/", dependencies=[Depends(locked("a"))])(lambda: None)
    app.get("/{number}", dependencies=[locked("invoice-{numbr}")])(lambda number: None)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"'numbr'; write one of .'number'"):
        get(app, "/17")


@pytest.mark.parametrize("timeout", [0, 0.05])
def test_a_response_does_not_name_the_holder(client: fencelock.Client, timeout: float) -> None:
    app = FastAPI()
    app.get("/", dependencies=[locked("a", timeout=timeout)])(lambda: None)
    with client.lock("a", label="web-1", ttl=300):
        eventually(lambda: get(app, "/")[:2] == (409, {"detail": "another request holds the lock"}))


def test_a_failed_attempt_is_one_request(own_server: Server) -> None:
    app, own = FastAPI(), aio.connect(own_server.url, lazy=True)
    app.get("/", dependencies=[locked("a", timeout=0, client=own)])(lambda: None)
    with fencelock.connect(own_server.url) as client, client.lock("a", ttl=300):
        eventually(lambda: own_server.count_scripts(lambda: get(app, "/")) == 1)
    asyncio.run(own.close())
