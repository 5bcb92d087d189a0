"""The synchronous and asynchronous APIs are the same, except for the differences listed here."""

import inspect
from annotationlib import Format
from types import FunctionType

import pytest

import fencelock
import fencelock.aio

NOT_IN_AIO = {
    "DistributedLock": "it is for code that thinks in threading.Lock",
}
ONLY_IN_AIO = {
    "Lock.on_loss": "a blocked thread can't be cancelled",
    "Lease.wait_lost": "a thread would block; it asks is_held() or uses on_lost",
    "Leases.wait_lost": "as for a single lease",
    "Client.aclose": "asyncio's name, for contextlib.aclosing",
}
ANOTHER_SIGNATURE = {
    "Client.lock": {"on_loss"},
}
RETURNS_ENTERING = {
    "connect": "awaited or entered",
    "Client.adopt": "awaited or entered",
    "Lock.acquire": "awaited or entered",
    "Locks.acquire": "awaited or entered",
    "Election.campaign": "awaited or entered",
}
PAIRS = [
    (fencelock.Client, fencelock.aio.Client),
    (fencelock.Lock, fencelock.aio.Lock),
    (fencelock.Lease, fencelock.aio.Lease),
    (fencelock.Locks, fencelock.aio.Locks),
    (fencelock.Leases, fencelock.aio.Leases),
    (fencelock.Election, fencelock.aio.Election),
    (fencelock.Fenced, fencelock.aio.Fenced),
    (fencelock.FencedFile, fencelock.aio.FencedFile),
]
BLOCKING_METHODS = {
    "every",
    "acquire",
    "try_acquire",
    "release",
    "renew",
    "inspect",
    "list",
    "force_release",
    "close",
    "connect",
    "once",
    "leader",
    "detach",
    "run",
    "read",
    "replace",
}


def names(cls: type) -> set[str]:
    return {f"{cls.__name__}.{name}" for name in dir(cls) if not name.startswith("_")}


def test_the_names_are_the_same() -> None:
    classes = {"connect", "current_lease", "fenced"} | {cls.__name__ for cls, _ in PAIRS}
    assert set(fencelock.aio.__all__) == classes
    shared = {"Duration", "Holder", "Inspection", "LossReason", "__version__"}
    errors = {name for name in fencelock.__all__ if name.endswith("Error")}
    assert set(fencelock.__all__) == classes | set(NOT_IN_AIO) | shared | errors
    for sync, aio in PAIRS:
        only = {name for name in ONLY_IN_AIO if name.startswith(f"{sync.__name__}.")}
        assert names(aio) - names(sync) == only
        assert names(sync) <= names(aio)


FUNCTIONS = [
    (fencelock.connect, fencelock.aio.connect),
    (fencelock.fenced, fencelock.aio.fenced),
] + [
    (getattr(sync, name), getattr(aio, name))
    for sync, aio in PAIRS
    for name in dir(sync)
    if not name.startswith("_") and isinstance(getattr(sync, name, None), FunctionType)
]


@pytest.mark.parametrize(("sync", "aio"), FUNCTIONS, ids=[f.__qualname__ for f, _ in FUNCTIONS])
def test_the_signatures_are_the_same(sync: FunctionType, aio: FunctionType) -> None:
    ours, theirs = (
        dict(inspect.signature(f, annotation_format=Format.STRING).parameters) for f in (sync, aio)
    )
    extra = ANOTHER_SIGNATURE.get(sync.__qualname__, set())
    for name in extra:
        assert theirs.pop(name).default is not inspect.Parameter.empty
    assert list(ours) == list(theirs)
    for name, parameter in ours.items():
        assert parameter == theirs[name], name
    waits = sync.__name__ in BLOCKING_METHODS
    assert inspect.iscoroutinefunction(aio) == (waits and sync.__qualname__ not in RETURNS_ENTERING)
    result = inspect.signature(aio, annotation_format=Format.STRING).return_annotation
    expected = inspect.signature(sync, annotation_format=Format.STRING).return_annotation
    if sync.__name__ == "connect":  # A lazy client is returned without `await`.
        assert result == f"Entering[{expected}] | {expected}"
        return
    if sync.__name__ == "watch":
        assert result == f"Async{expected}"
        return
    if sync.__name__ == "every":  # Without a job, it returns a decorator and is not awaited.
        assert result == "Coroutine[Any, Any, bool] | AsyncDecorator"
        return
    if sync.__name__ == "locked":  # It decorates coroutine functions.
        assert result == expected.replace("R]", "Coroutine[Any, Any, R]]")
        return
    assert result == (
        f"Entering[{expected}]" if sync.__qualname__ in RETURNS_ENTERING else expected
    )


def test_scopes_and_decorators_are_there_in_both() -> None:
    for sync, aio in PAIRS:
        # An election is entered through `campaign`, and the fenced classes have nothing to close.
        if sync in (fencelock.Election, fencelock.Fenced, fencelock.FencedFile):
            continue
        assert hasattr(sync, "__enter__")
        assert not hasattr(sync, "__aenter__")
        assert hasattr(aio, "__aenter__")
        assert not hasattr(aio, "__enter__")
        assert ("__call__" in vars(sync)) == ("__call__" in vars(aio))


@pytest.mark.parametrize(("sync", "aio"), FUNCTIONS, ids=[f.__qualname__ for f, _ in FUNCTIONS])
def test_both_are_documented(sync: FunctionType, aio: FunctionType) -> None:
    assert sync.__doc__
    assert aio.__doc__
