"""An ordinary mistake gets an error or a warning, and does not run work unlocked in silence."""

from __future__ import annotations

import asyncio
import functools
import re
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import redis

import fencelock
import fencelock.aio
import fencelock.redis
from conftest import eventually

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


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("sync-{tenant}", "sync-north"),
        ("sync-{tenant[0]}-{days:03}-{region!r}", "sync-n-007-'eu'"),
        ("{billing}:{tenant}", "{billing}:north"),
        ("{user:1}:{a.b}:{tenant}", "{user:1}:{a.b}:north"),
        ("{{billing}}:{{{tenant}}}", "{billing}:{north}"),
        (lambda tenant, region: tenant, "north"),
        *((literal, literal) for literal in ("{billing}:a", "{{tenant}}", "a{", "{lease}")),
    ],
)
def test_every_fills_parameters_and_keeps_hash_tags(
    locks: fencelock.Client, template: Any, expected: str, caplog: Log
) -> None:
    names = []

    @locks.every(template, HOUR)
    def sync(tenant: str, lease: fencelock.Lease, days: int = 7, **more: str) -> None:
        names.append(lease.name)

    ran = [sync(tenant, region="eu") for tenant in ("north", "north", "south")]
    assert (names[0], ran) == (expected, [True, False, template != expected])
    assert not warnings_with("no parameter", caplog)


def test_an_async_job_has_a_turn_for_each_name() -> None:
    async def main() -> None:
        async with fencelock.aio.connect("memory:turns") as client:

            @client.every("sync-{tenant}", HOUR)
            async def sync(tenant: str) -> None: ...

            assert [await sync(tenant) for tenant in "aab"] == [True, False, True]

    asyncio.run(main())


@pytest.mark.parametrize("template", ["sync-{tenent}", "sync-{tenant_id}", "sync-{}", "sync-{0}"])
def test_a_typo_in_the_name_of_a_job_is_reported(locks: Any, template: str, caplog: Log) -> None:
    assert locks.every(template, HOUR)(lambda tenant: None)("north")
    assert warnings_with("did you mean {tenant}?", caplog) == 1


@pytest.mark.parametrize("job", [lambda org: None, lambda *args, **kwargs: None])
def test_a_turn_that_other_arguments_share_is_reported(locks: Any, job: Any, caplog: Log) -> None:
    sync = locks.every("sync-{tenant}", HOUR)(job)
    for tenant, count in (("north", 0), ("north", 0), ("south", 1), ("west", 1)):
        sync(tenant)
        assert warnings_with("share one turn", caplog) == count


def test_a_template_that_nothing_fills_is_reported(locks: Any, caplog: Log) -> None:
    def settle(number: int) -> object:
        return locks.inspect("invoice-{number}").holder

    async def pay(order: object) -> None: ...

    locks.lock("{billing}:all")(settle)
    assert not warnings_with("not filled in", caplog)
    for number in range(2):
        assert locks.lock("invoice-{number}")(settle)(number)
    fencelock.aio.connect("memory:", lazy=True).lock("order-{order.id}")(pay)
    assert warnings_with("@client.locked", caplog) == 2
    assert locks.every("a-{number}", HOUR, functools.partial(settle, 17))
    assert locks.once("b-{number}", "tick", functools.partial(settle, 17))
    assert warnings_with("f-string", caplog) == 2


def test_a_timeout_of_minus_one_is_no_limit(locks: Any) -> None:
    lock = fencelock.DistributedLock("a", client=locks)
    acquire = fencelock.Lock._acquire
    with mock.patch.object(fencelock.Lock, "_acquire", autospec=True, side_effect=acquire) as spy:
        assert lock.acquire(True, -1)
    assert spy.call_args.args[1] is None
    assert not fencelock.DistributedLock("a", client=locks).acquire(False, -1)
    lock.release()


def test_lists_as_in_redlock_get_advice(locks: Any) -> None:
    both: Any = ["memory:a", "memory:b"]
    for connect in (fencelock.connect, functools.partial(fencelock.DistributedLock, "a")):
        with pytest.raises(fencelock.InvalidArgumentError, match="not a majority"):
            connect(both)
    for create in (locks.lock, fencelock.DistributedLock, lambda it: locks.locked(it)(print)):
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
def test_a_prefix_in_a_redis_client_gets_a_warning_and_changes_no_key(
    url: str, raw: redis.Redis, name: str, caplog: Log, make_lock: Any
) -> None:
    other = redis.Redis.from_url(f"{url}?prefix=billing:")
    fencelock.connect(other, prefix="").close()
    assert not warnings_with("parameter prefix", caplog)
    with make_lock(other, name):
        assert raw.exists(name)
    assert warnings_with("don't exclude those of a URL", caplog) == 1


def test_a_parameter_in_the_prefix_is_named_without_its_value(caplog: Log) -> None:
    with fencelock.connect("memory:?prefix=shop:,password=secret"):
        eventually(lambda: warnings_with("parameter password is part of the prefix", caplog))
    assert not warnings_with("secret", caplog)


def test_each_other_parameter_in_a_redis_client_is_reported(caplog: Log) -> None:
    source = (Path(__file__).parents[2] / "core/src/base/url/parameters.rs").read_text()
    own = re.findall(r'"(\w+)"', source.split("OWN_PARAMETERS")[1].split(";")[0])
    assert "min_replicas" in own
    for name in own:
        if not re.search("^(db|prefix|protocol)$|(username|password)$", name):
            other = redis.Redis.from_url(f"redis://a.test?{name}=secret")
            fencelock.connect(other, lazy=True).close()
            assert warnings_with(f"parameter {name},", caplog) == 1
    assert not warnings_with("secret", caplog)
