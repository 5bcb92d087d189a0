"""Python evaluates annotations only when they are read, so they may name what does not exist."""

import asyncio
import functools
import importlib
import inspect
import pkgutil
from annotationlib import ForwardRef, get_annotations
from types import FunctionType
from typing import TYPE_CHECKING, Any

import pytest

import fencelock
import fencelock.aio

if TYPE_CHECKING:
    from decimal import Decimal

    from fencelock import Lease

pytestmark = pytest.mark.file


def test_a_method_can_name_its_own_class(client: fencelock.Client) -> None:
    class Account[T]:
        number = 17

        @client.locked("account-{other.number}")
        def merge(self, other: Account[T], fee: Decimal | None = None) -> str:
            return fencelock.current_lease().name

    assert Account().merge(Account()) == "account-17"


def test_no_annotation_is_evaluated(client: fencelock.Client) -> None:
    evaluated, calls = [], []

    def plain(lease: evaluated.append("plain"), *, number: Decimal = 17) -> None:
        calls.append(number)

    def name_of(lease: evaluated.append("name")) -> str:
        return "named"

    class Job:
        def __call__(self, lease: evaluated.append("method"), number: Decimal = 17) -> None:
            calls.append(number)

    wrapped = functools.wraps(plain)(lambda *args, **kwargs: plain(*args, **kwargs))
    jobs = [plain, wrapped, functools.partial(wrapped, number=17), Job(), Job().__call__]
    for index, job in enumerate(jobs):
        client.locked("a-{number}")(job)(None)
        client.locked(name_of)(job)(None)
        client.lock("{tag}")(job)(None)
        client.locked("a-{number}")(client.every(f"b{index}-{{number}}", 60)(job))()
        client.every(f"c{index}", 60, job)
        client.once("d", str(index), job)
    assert (evaluated, calls) == ([], [17] * 6 * len(jobs))


def test_coroutines_may_name_types_that_are_not_imported(url: str) -> None:
    async def job(lease: Lease, number: Decimal = 17) -> Decimal:
        return number

    async def main() -> None:
        async with fencelock.aio.connect(url) as client, asyncio.TaskGroup() as group:
            assert await group.create_task(client.locked("a-{number}")(job)(None)) == 17
            assert await client.every("b", 60)(job)()
            assert await client.every("c", 60, job)
            assert await client.once("d", "tick", job)

    asyncio.run(main())


def test_a_framework_still_sees_the_annotations_of_a_job(client: fencelock.Client) -> None:
    @client.every("a", 60)
    def job(days: int, lease: Lease, fee: Decimal) -> None: ...

    days, fee = inspect.signature(job).parameters.values()
    assert (days.annotation, type(fee.annotation)) == (int, ForwardRef)


@pytest.mark.ci
@pytest.mark.unix("Celery does not support Windows")
def test_a_celery_task_may_name_types_that_are_not_imported(url: str) -> None:
    import celery

    from fencelock.celery import LockedTask

    @celery.Celery().task(base=LockedTask, bind=True, lock_name="invoice-{number}", shared=False)
    def pay(self: Any, number: int, amount: Decimal) -> str:
        return self.lease.name

    assert pay.apply((17, 5)).get() == "invoice-17"


@pytest.mark.ci
@pytest.mark.unix("Celery does not support Windows")
def test_the_packages_own_annotations_can_be_read() -> None:
    """Mocks and frameworks read them, and would fail at a name that only type checkers import.

    A module with such names, or with a slot that hides a module, needs
    `from __future__ import annotations`.
    """

    def read(owner: object, module: str) -> None:
        get_annotations(owner)
        for member in list(getattr(owner, "__dict__", {}).values()):
            # `isinstance` would load Django's lazy settings.
            kind = type(member)
            if kind in (property, classmethod, staticmethod):
                read(member.fget if kind is property else member.__func__, module)
            elif issubclass(kind, type | FunctionType) and member.__module__ == module:
                read(member, module)

    # The first two import libraries that are not installed, and the last needs Django's settings.
    left_out = ("fencelock.celery.once", "fencelock.celery.singleton", "fencelock.django.valkey")
    for found in pkgutil.walk_packages(fencelock.__path__, "fencelock."):
        if found.name not in left_out:
            read(importlib.import_module(found.name), found.name)
