"""An ordinary mistake gets an error or a warning, and does not run work unlocked in silence."""

import asyncio
import functools
import importlib
import re
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import redis

import fencelock
import fencelock.aio
import fencelock.redis

HOUR = 3600
Log = pytest.LogCaptureFixture


@pytest.fixture
def locks(name: str) -> Any:
    with fencelock.connect(f"memory:{abs(hash(name))}") as client:
        yield client


def warnings_with(text: str, caplog: Log) -> int:
    return sum(text in message for message in caplog.messages)


def test_a_decorator_is_no_result_and_no_lock(locks: Any) -> None:
    async def misuse(decorator: Any) -> None:
        with pytest.raises(TypeError, match="is a decorator"):
            bool(decorator)
        with pytest.raises(TypeError, match="is a decorator"), decorator:
            pass
        with pytest.raises(TypeError, match="is a decorator"):
            await decorator

    for client in (locks, fencelock.aio.connect("memory:", lazy=True)):
        for decorator in (client.every("a", HOUR), client.locked("a"), client.locked(lambda: "a")):
            asyncio.run(misuse(decorator))


def test_a_lock_is_no_condition(locks: Any) -> None:
    for client in (locks, fencelock.aio.connect("memory:", lazy=True)):
        for made in (client.lock("a"), client.lock_all(["a", "b"]), client.election("a")):
            with pytest.raises(TypeError, match="neither true nor false; write `with"):
                bool(made)
    assert fencelock.DistributedLock("a", client=locks)
    assert fencelock.redis.Lock(redis.Redis(port=1), "a", client=locks)


def test_a_class_is_not_decorated(locks: Any) -> None:
    class Billing:
        async def __call__(self) -> None: ...

    for client in (locks, fencelock.aio.connect("memory:", lazy=True)):
        for decorate in (client.lock("a"), client.locked("a")):
            with pytest.raises(TypeError, match="decorate each method"):
                decorate(Billing)  # type: ignore[arg-type]
        with pytest.raises(TypeError, match="decorate each method"):
            client.every("a", HOUR)(type("Billing", (), {}))


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("sync-{tenant}", "sync-north"),
        ("sync-{tenant[0]}-{days:03}-{region!r}", "sync-n-007-'eu'"),
        ("{billing}:{tenant}", "{billing}:north"),
        ("{user:1}:{a.b}:{tenant}", "{user:1}:{a.b}:north"),
        ("{tenants}:{tenant}", "{tenants}:north"),
        ("{{billing}}:{{{tenant}}}", "{billing}:{north}"),
        (lambda tenant, region: tenant, "north"),
        *((literal, literal) for literal in ("{billing}:a", "{{tenant}}", "a{", "{lease}:a")),
    ],
)
def test_every_fills_parameters_and_keeps_hash_tags(
    locks: fencelock.Client, template: Any, expected: str
) -> None:
    names = []

    @locks.every(template, HOUR)
    def sync(tenant: str, lease: fencelock.Lease, days: int = 7, **more: str) -> None:
        names.append(lease.name)

    assert [sync("north", region="eu") for _ in range(2)] == [True, False]
    assert names == [expected]
    assert template == expected or sync("south", region="eu")


def test_an_async_job_runs_once_for_each_name() -> None:
    async def main() -> None:
        async with fencelock.aio.connect("memory:jobs") as client:

            @client.every("sync-{tenant}", HOUR)
            async def sync(tenant: str) -> None: ...

            assert [await sync(tenant) for tenant in "aab"] == [True, False, True]

    asyncio.run(main())


@pytest.mark.parametrize("template", ["sync-{tenent}", "sync-{tenant_id}", "sync-{}", "sync-{0}"])
def test_a_typo_in_the_name_of_a_job_is_refused(locks: Any, template: str) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=r"write \{tenant\}"):
        locks.every(template, HOUR)(lambda tenant: None)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"write \{(tenant|kwargs)\}"):
        locks.every(template, HOUR)(lambda **kwargs: pytest.fail("ran"))(tenant="north")


def test_keywords_may_fill_a_field_that_resembles_a_parameter(locks: Any) -> None:
    sync = locks.every("sync-{tenant_id}", HOUR)(lambda tenant, **more: None)
    assert [sync("north", tenant_id=number) for number in (1, 1, 2)] == [True, False, True]


@pytest.mark.parametrize("template", ["sync-{tenant}", "{billing}:{tenant}", "{billing}:sync"])
@pytest.mark.parametrize("job", [lambda org: None, lambda *args, **kwargs: None])
def test_a_name_that_other_arguments_share_is_refused(locks: Any, job: Any, template: str) -> None:
    sync = locks.every(template, HOUR)(job)
    assert [sync("north"), sync("north")] == [True, False]
    with pytest.raises(fencelock.InvalidArgumentError, match="count as one job"):
        sync("south")


def test_a_function_gives_a_hash_tag_that_serves_any_arguments(locks: Any) -> None:
    clean = locks.every(lambda days: "{billing}:cleanup", HOUR)(lambda days: None)
    assert [clean(days) for days in (1, 2, 3)] == [True, False, False]


def test_a_template_that_nothing_fills_is_refused(locks: Any) -> None:
    def settle(number: int) -> None:
        pytest.fail("the job has run")

    async def pay(order: object) -> None: ...

    locks.lock("{billing}:all")(settle)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"@client\.locked"):
        locks.lock("invoice-{number}")(settle)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"@client\.locked"):
        fencelock.aio.connect("memory:", lazy=True).lock("order-{order.id}")(pay)
    with pytest.raises(fencelock.InvalidArgumentError, match="f-string"):
        locks.every("a-{number}", HOUR, functools.partial(settle, 17))
    with pytest.raises(fencelock.InvalidArgumentError, match="f-string"):
        locks.once("b-{number}", "tick", functools.partial(settle, 17))
    assert locks.once("b-{number}", "tick", lambda: None)


def test_a_timeout_of_minus_one_is_no_limit(locks: Any) -> None:
    lock = fencelock.DistributedLock("a", client=locks)
    acquire = fencelock.Lock._acquire
    with mock.patch.object(fencelock.Lock, "_acquire", autospec=True, side_effect=acquire) as spy:
        assert lock.acquire(True, -1)
    assert spy.call_args.args[1] is None
    assert not fencelock.DistributedLock("a", client=locks).acquire(False, -1)
    lock.release()


@pytest.mark.ci
def test_a_client_of_kazoo_gets_a_url_as_advice() -> None:
    kazoo: Any = importlib.import_module("kazoo.client").KazooClient("127.0.0.1:1")
    for connect in (fencelock.connect, functools.partial(fencelock.DistributedLock, "a")):
        with pytest.raises(fencelock.InvalidArgumentError, match="zookeeper://h1:2181"):
            connect(kazoo)


def test_lists_as_in_redlock_get_advice(locks: Any) -> None:
    both: Any = ["memory:a", "memory:b"]
    for connect in (fencelock.connect, functools.partial(fencelock.DistributedLock, "a")):
        with pytest.raises(fencelock.InvalidArgumentError, match="not a majority"):
            connect(both)
    for create in (
        locks.lock,
        locks.election,
        fencelock.DistributedLock,
        lambda names: locks.locked(names)(print),
        lambda names: locks.locked(lambda: names)(print)(),
        lambda names: locks.every(names, HOUR),
        lambda names: locks.once(names, "tick", print),
    ):
        with pytest.raises(fencelock.InvalidArgumentError, match="lock_all"):
            create(both)


@pytest.mark.parametrize("template", ["{items}", "{items!r}", "{items!a}"])
def test_a_long_name_is_printed_once_before_it_is_refused(locks: Any, template: str) -> None:
    item = mock.MagicMock()
    type(item).__repr__ = printing = mock.Mock(return_value="sku")  # type: ignore[method-assign]
    with pytest.raises(fencelock.InvalidArgumentError, match="512"):
        locks.locked(template)(lambda items: None)([{"sku": item}] * 100)
    assert printing.call_count == 100


@pytest.mark.server
@pytest.mark.parametrize(
    "make_lock",
    [
        lambda other, name: fencelock.connect(other).lock(name),
        lambda other, name: fencelock.DistributedLock(name, other),
        lambda other, name: fencelock.redis.Lock(other, name, timeout=HOUR),
    ],
)
def test_a_prefix_in_a_redis_client_is_refused(url: str, name: str, make_lock: Any) -> None:
    other = redis.Redis.from_url(f"{url}?prefix=billing:")
    fencelock.connect(other, prefix="billing:").close()
    for _ in range(2):
        with pytest.raises(fencelock.InvalidArgumentError, match=r"prefix, .*connect\(url\)"):
            make_lock(other, name)


def test_each_other_parameter_in_a_redis_client_is_refused() -> None:
    source = (Path(__file__).parents[2] / "core/src/base/url/parameters.rs").read_text()
    own = re.findall(r'"(\w+)"', source.split("OWN_PARAMETERS")[1].split(";")[0])
    assert "min_replicas" in own
    for name in own:
        if not re.search("^(db|prefix|protocol)$|(username|password)$", name):
            other = redis.Redis.from_url(f"redis://a.test?{name}=secret")
            with pytest.raises(
                fencelock.InvalidArgumentError, match=f"parameter {name},"
            ) as caught:
                fencelock.connect(other, lazy=True, prefix="billing:")
            assert "secret" not in str(caught.value)
