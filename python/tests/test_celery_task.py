"""`LockedTask`. The example in docs/examples/migrating has a worker with several processes."""

import asyncio
import hashlib
import inspect
import socket
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest

import fencelock
from conftest import HANG_LIMIT, eventually

if sys.platform == "win32":
    pytest.skip("Celery does not support Windows", allow_module_level=True)

import celery
import flask
from celery.app.trace import build_tracer

from fencelock.celery import LockedTask

pytestmark = [pytest.mark.file, pytest.mark.usefixtures("url")]


@pytest.fixture
def app(name: str) -> Iterator[Any]:
    with celery.Celery(name, broker="memory://", set_as_current=False) as app:
        app.conf.task_default_queue = name
        yield app


def define(app: Any, run: Any = None, base: Any = LockedTask, **options: Any) -> Any:
    def send(self: LockedTask, customer: object, urgent: bool = False) -> object:
        return run(self) if run else self.lease.fence

    return app.task(base=base, bind=True, shared=False, lazy=False, **options)(send)


def deliver(
    task: Any, *args: object, id: str = "id-1", retries: int = 0, message: Any = None
) -> list[Any]:
    """Runs a task as a worker does. Returns the headers of the messages that it queued.

    `message` is one of those, to deliver it next.
    """
    request = {"id": id, "retries": retries, "called_directly": False}
    request |= (message or {}) | {"args": args, "kwargs": {}}
    build_tracer(task.name, task, app=task.app)(request["id"], args, {}, request)
    with task.app.connection() as broker, broker.SimpleQueue(task.app.main, no_ack=True) as queue:
        return [queue.get_nowait().headers for _ in range(queue.qsize())]


def in_thread(call: Any, *args: object, **options: object) -> Any:
    """Makes a call as another worker would, outside the running task."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call, *args, **options).result()


def test_the_arguments_choose_the_lock(app: Any) -> None:
    def name(task: Any, *args: object, **kwargs: object) -> str:
        return str(task.lock_for(args, kwargs).name)

    task = define(app)
    assert name(task, 1) == name(task, customer=1, urgent=False) != name(task, 1, True)
    assert name(task, {"a": 1, "b": (2,)}) == name(task, {"b": [2], "a": 1})
    assert "secret" not in name(task, "secret" * 200)
    with pytest.raises(fencelock.InvalidArgumentError, match="set unique_on"):
        task(object())
    task = define(app, name="chosen", unique_on="customer")
    assert name(task, 1) == name(task, 1, True) != name(task, 2)
    assert name(define(app, name="all", unique_on=[]), 1) == "all"
    assert name(define(app, name="named", lock_name="customer-{customer}"), 1) == "customer-1"


def test_a_hash_tag_in_lock_name_needs_doubled_braces(app: Any) -> None:
    def clean() -> None: ...

    task = app.task(base=LockedTask, lock_name="{billing}:cleanup", shared=False)(clean)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"write \{\{billing\}\}"):
        task.lock_for((), {})
    task.lock_name = "{{billing}}:cleanup"
    assert task.lock_for((), {}).name == "{billing}:cleanup"


def test_an_id_and_its_text_name_one_lock(app: Any) -> None:
    task, key = define(app, name="send"), uuid.uuid4()

    def name(value: object) -> str:
        return str(task.lock_for([value], {}).name)

    for id in (key, 17, -1, 0):
        assert name(id) == name(str(id))
        assert name({"ids": [id]}) == name({"ids": (str(id),)})
    assert len({name(value) for value in (7, "007", "7.0", " 7", 7.5, 1, True, "True")}) == 8
    # Integers and the texts of UUIDs are the common forms, and are hashed as they are.
    for value, text in ((17, "17"), (str(key), f'"{key}"')):
        digest = hashlib.sha256(f'{{"customer": {text}, "urgent": false}}'.encode())
        assert name(value) == f"send:{digest.hexdigest()[:32]}"


@pytest.mark.parametrize(
    "options",
    [
        {"lock_name": ["a", "b"]},
        {"unique_on": ["custmer"]},
        {"when_locked": "ignore"},
        {"lock_countdown": -1},
        {"lock_client": "memory:"},
        {"lock_expiry": 60},
        {"once": {"graceful": True}},
    ],
    ids=lambda options: next(iter(options)),
)
def test_wrong_options_fail_at_once(app: Any, options: dict[str, Any]) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=next(iter(options))):
        define(app, **options)


def test_a_call_without_a_lock_name_or_server_fails_with_advice(
    app: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for wrong in ("c{}", "c{0}", "c{customer.id}", "c{customer[0]}", "c{"):
        with pytest.raises(fencelock.InvalidArgumentError, match="lock_name"):
            define(app, name=wrong, lock_name=wrong)(1)
    monkeypatch.delenv("FENCELOCK_URL")
    with pytest.raises(fencelock.InvalidArgumentError, match=r"task send: .* set lock_client"):
        define(app, name="send")(1)


class OwnLock(LockedTask):
    def lock_for(self, args: object, kwargs: object) -> fencelock.Lock:
        assert self.lock_client is not None
        return self.lock_client.lock("a")


@pytest.mark.parametrize(
    "options", [{"lock_name": "a"}, {"unique_on": "customer"}, {"base": OwnLock}], ids=str
)
def test_only_the_same_task_with_equal_arguments_is_skipped(
    app: Any, client: fencelock.Client, options: dict[str, Any]
) -> None:
    def send_others(task: Any) -> None:
        queued.extend(
            len(in_thread(deliver, task, *args, id="id-2")) for args in ([1], ["1"], [1, True])
        )
        other = define(app, name="other", lock_name=task.lease.name)
        queued.append(len(in_thread(deliver, other, 1, id="id-3")))
        queued.append(in_thread(task, 1))
        queued.append(type(in_thread(task.apply, [1, True]).result))

    queued: list[object] = []
    deliver(define(app, send_others, lock_client=client, lock_timeout=0, **options), 1)
    assert queued == [0, 0, 1, 1, None, fencelock.AcquireTimeoutError]


def test_a_task_is_retried_behind_another_program(app: Any, client: fencelock.Client) -> None:
    with client.lock("a"):
        assert len(deliver(define(app, lock_name="a"), 1)) == 1


def test_arguments_without_json_are_compared_by_their_pickle(app: Any) -> None:
    def send_others(task: Any) -> None:
        queued.extend(len(in_thread(deliver, task, {one}, id="id-2")) for one in (1, 2))

    queued: list[int] = []
    deliver(define(app, send_others, lock_name="a", serializer="pickle"), {1})
    assert queued == [0, 1]


@pytest.mark.parametrize("when", [None, "skip", "retry"])
@pytest.mark.parametrize("failures", [0, 1, 2])
def test_redelivered_copies_run_until_one_run_succeeds(
    app: Any, when: str | None, failures: int
) -> None:
    def work(task: Any) -> None:
        runs.append(task.request.id)
        if len(runs) == 1:
            for _ in range(3):
                (again,) = in_thread(deliver, task, 1)
                copies.extend(in_thread(deliver, task, 1, message=again))
        if len(runs) <= failures:
            raise ValueError

    runs: list[str] = []
    copies: list[Any] = []
    task = define(app, work, when_locked=when)
    with mock.patch.object(type(task.backend), "store_result") as store:
        deliver(task, 1)
        assert [deliver(task, 1, message=copy) for copy in copies] == [[], [], []]
    assert [call.args[2] for call in store.call_args_list] == ["FAILURE"] * failures + ["SUCCESS"]
    assert len(runs) == failures + 1
    # A program may use an id again.
    deliver(task, 1)
    assert len(runs) == failures + 2


def test_a_waiting_copy_is_skipped_after_a_success(app: Any, client: fencelock.Client) -> None:
    def work(task: Any) -> None:
        runs.append(task.request.id)
        if len(runs) == 1:
            pool.submit(deliver, task, 1)
            eventually(lambda: client.inspect("a").waiters)

    runs: list[str] = []
    with ThreadPoolExecutor() as pool:
        deliver(define(app, work, lock_name="a", when_locked="wait"), 1)
    assert runs == ["id-1"]


@pytest.mark.parametrize(("customer", "retries"), [(1, 1), (2, 0)], ids=["retry", "other work"])
def test_a_success_skips_only_copies_of_its_id(app: Any, customer: int, retries: int) -> None:
    def work(task: Any) -> None:
        runs.append(task.request.id)
        if len(runs) == 1:
            # A copy makes this run record its success.
            in_thread(deliver, task, 1)
            queued.extend(in_thread(deliver, task, customer, retries=retries))

    runs: list[str] = []
    queued: list[Any] = []
    task = define(app, work, lock_name="a")
    deliver(task, 1)
    deliver(task, customer, message=queued[0])
    assert len(runs) == 2


def test_the_retry_of_a_copy_is_no_copy(app: Any) -> None:
    def work(task: Any) -> None:
        runs.append(task.request.retries)
        if len(runs) == 1:
            queued.extend(in_thread(deliver, task, 1))
            raise ValueError
        if not task.request.retries:
            task.retry(throw=False)

    runs: list[int] = []
    queued: list[Any] = []
    task = define(app, work)
    deliver(task, 1)
    (retry,) = deliver(task, 1, message=queued[0])
    deliver(task, 1, message=retry)
    assert runs == [0, 0, 1]


def test_a_task_without_copies_records_nothing(app: Any, client: fencelock.Client) -> None:
    deliver(define(app), 1)
    assert not client.list("*:done")


def test_skip_drops_a_task_behind_any_holder(app: Any, client: fencelock.Client) -> None:
    runs: list[int] = []
    task = define(
        app, lambda task: runs.append(task.lease.fence), lock_name="a", when_locked="skip"
    )
    with client.lock("a", label="id-2") as before:
        assert deliver(task, 1) == []
        assert task.apply([1]).get() is task(1) is None
    assert not runs
    deliver(task, 1)
    task.apply([1])
    task(1)
    assert before.fence < runs[0] < runs[1] < runs[2]
    assert not hasattr(task, "lease")


def test_a_task_is_no_duplicate_of_its_earlier_run(app: Any, client: fencelock.Client) -> None:
    task = define(app, lambda task: labels.append(client.inspect("a").holders[0]), lock_name="a")
    labels: list[fencelock.Holder] = []
    deliver(task, 1)
    with client.lock("a", label=labels[0].label):
        assert [again["id"] for again in deliver(task, 1)] == ["id-1"]


def test_a_retry_for_a_taken_lock_does_not_count_against_max_retries(
    app: Any, client: fencelock.Client
) -> None:
    task = define(app, lock_name="a", when_locked="retry", max_retries=2)
    with client.lock("a"):
        (again,) = deliver(task, 1, retries=2)
    assert (again["id"], again["retries"]) == ("id-1", 2)
    assert again["eta"]
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        down = f"redis://127.0.0.1:{refusing.getsockname()[1]}"
        task.lock_client = fencelock.connect(down, lazy=True)
        assert len(deliver(task, 1)) == 1
    task.lock_client.close()


@pytest.mark.parametrize("when", ["wait", "retry"])
def test_an_eager_task_waits(app: Any, client: fencelock.Client, when: str) -> None:
    task = define(app, lock_name="a", when_locked=when)
    with ThreadPoolExecutor() as pool, client.lock("a") as before:
        result = pool.submit(task.apply, [1])
        eventually(lambda: client.inspect("a").waiters)
        task.lock_timeout = 0
        assert isinstance(task.apply([1]).result, fencelock.AcquireTimeoutError)
    assert result.result().get() > before.fence


def test_each_thread_has_its_lease(app: Any) -> None:
    both = threading.Barrier(2, timeout=HANG_LIMIT)
    task = define(app, lambda task: (both.wait(), task.lease.name)[1], lock_name="c{customer}")
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(task, [1, 2])) == ["c1", "c2"]


def test_a_loss_fails_the_task_only_if_it_checks_the_lease(
    app: Any, client: fencelock.Client
) -> None:
    def lose(task: Any) -> str:
        client.force_release("a")
        if task.request.args[0]:
            task.lease.renew()
        return "sent"

    task = define(app, lose, lock_name="a")
    assert task.apply([False]).get() == "sent"
    assert isinstance(task.apply([True]).result, fencelock.LockLostError)


def test_a_body_that_would_run_after_the_release_is_refused(app: Any) -> None:
    async def pay() -> None: ...

    def rows() -> Iterator[int]:
        yield 1

    for function in (pay, rows):
        with pytest.raises(TypeError, match="would run without the lock"):
            app.task(base=LockedTask, shared=False, lazy=False)(function)
    with pytest.raises(TypeError, match="would run without the lock"):
        define(app, lambda _: pay(), name="hidden")(1)
    assert list(define(app, lambda _: rows())(1)) == [1]


def test_a_set_in_the_lock_name_is_refused(app: Any) -> None:
    task = define(app, lock_name="customer-{customer}")
    with pytest.raises(fencelock.InvalidArgumentError, match="sorted"):
        task({"a", "b"})
    assert task.lock_for([None, {"unused"}], {}).name == "customer-None"


def test_equal_arguments_give_one_lock_name(app: Any) -> None:
    task = define(app, lock_name="customer-{customer}")
    assert task.lock_for([{"b": 1, "a": 2}], {}).name == "customer-{'a': 2, 'b': 1}"
    with pytest.raises(fencelock.InvalidArgumentError, match="name its id"):
        task(object())


def flask_base(order: str) -> Any:
    """Returns a base class that combines `LockedTask` and the `__call__` of Flask's recipe."""
    web = flask.Flask("shop")

    class FlaskTask(celery.Task):  # type: ignore[misc]
        def __call__(self, *args: object, **kwargs: object) -> object:
            with web.app_context():
                return self.run(*args, **kwargs)

    class WithSuper(LockedTask):
        def __call__(self, *args: object, **kwargs: object) -> object:
            with web.app_context():
                return super().__call__(*args, **kwargs)

    class InThread(LockedTask):
        def __call__(self, *args: object, **kwargs: object) -> object:
            with ThreadPoolExecutor() as pool:
                return pool.submit(FlaskTask.__call__, self, *args, **kwargs).result()

    return {
        "subclass": type("Task", (LockedTask,), {"__call__": FlaskTask.__call__}),
        "first base": type("Task", (FlaskTask, LockedTask), {}),
        "second base": type("Task", (LockedTask, FlaskTask), {}),
        "super": WithSuper,
        "thread": InThread,
    }[order]


FLASK_ORDERS = ["subclass", "first base", "second base", "super"]


@pytest.mark.parametrize("order", [*FLASK_ORDERS, "thread"])
def test_a_task_with_flasks_recipe_holds_its_lock(
    app: Any, client: fencelock.Client, order: str
) -> None:
    runs: list[tuple[str, str]] = []

    options = {"lock_name": "c{customer}", "when_locked": "skip"}

    @app.task(base=flask_base(order), bind=True, shared=False, **options)  # type: ignore[untyped-decorator]
    def send(self: LockedTask, customer: int) -> None:
        runs.append((flask.current_app.name, self.lease.name))

    def run_in_each_way() -> None:
        deliver(send, 1)
        send.apply([1]).get()
        send(1)

    with client.lock("c1"):
        run_in_each_way()
    assert not runs
    run_in_each_way()
    assert runs == [("shop", "c1")] * 3


@pytest.mark.parametrize("order", FLASK_ORDERS)
def test_a_nested_call_takes_its_own_lock(app: Any, order: str) -> None:
    def send(self: Any, depth: int) -> Any:
        return [self.lease.name, *(self(depth - 1) if depth else [])]

    task = app.task(base=flask_base(order), bind=True, lock_name="c{depth}", shared=False)(send)
    assert task(1) == ["c1", "c0"]


@pytest.mark.parametrize("order", [None, *FLASK_ORDERS])
def test_a_call_of_run_needs_no_server(
    app: Any, monkeypatch: pytest.MonkeyPatch, order: str | None
) -> None:
    monkeypatch.delenv("FENCELOCK_URL")
    base = flask_base(order) if order else LockedTask
    assert define(app, lambda _: "sent", base=base).run(1) == "sent"


@pytest.mark.parametrize("order", [None, *FLASK_ORDERS])
def test_autoretry_sees_the_errors_of_the_lock(
    app: Any, client: fencelock.Client, order: str | None
) -> None:
    runs: list[int] = []
    options = {"lock_name": "a", "when_locked": "wait", "lock_timeout": 0}
    options |= {"autoretry_for": (fencelock.AcquireTimeoutError,), "max_retries": 1}
    base = flask_base(order) if order else LockedTask
    task = define(app, lambda task: runs.append(task.request.retries), base, **options)
    with client.lock("a"):
        assert [again["retries"] for again in deliver(task, 1)] == [1]
        assert deliver(task, 1, retries=1) == []
        with pytest.raises(fencelock.AcquireTimeoutError):
            task(1)
    deliver(task, 1, retries=1)
    assert runs == [1]


def test_a_class_based_task_need_not_call_init(app: Any, client: fencelock.Client) -> None:
    class Send(LockedTask):
        name, lock_name, when_locked, lock_timeout = "send", "c{customer}", "wait", 0
        autoretry_for = (fencelock.AcquireTimeoutError,)

        def __init__(self) -> None:
            self.greeting = "hello"

        def run(self, customer: int) -> str:
            return f"{self.greeting} {self.lease.name}"

    task = app.register_task(Send())
    assert task.apply([1]).get() == "hello c1"
    with client.lock("c1"):
        assert len(deliver(task, 1)) == 1
    with mock.patch.object(Send, "run", return_value="patched"):
        assert task(1) == "patched"


def test_a_later_base_may_run_an_async_def(app: Any) -> None:
    class Awaiting(celery.Task):  # type: ignore[misc]
        def __call__(self) -> object:
            assert inspect.iscoroutinefunction(self.run)
            return asyncio.run(self.run())

    async def pay(self: LockedTask) -> bool:
        return self.lease.is_held()

    options = {"bind": True, "shared": False, "lazy": False}
    with pytest.raises(TypeError, match="after LockedTask"):
        app.task(base=type("Task", (Awaiting, LockedTask), {}), **options)(pay)
    assert app.task(base=type("Task", (LockedTask, Awaiting), {}), **options)(pay)()
