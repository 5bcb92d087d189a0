"""Errors that say what to write, for users of other libraries and for frequent slips."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Self, TypeVar

from fencelock.errors import InvalidArgumentError

ClassT = TypeVar("ClassT", bound=type)


class Hint:
    """Stands for an attribute that a class lacks, and says what to write.

    `hasattr` does not see a hint. Hide it from type checkers, which report the attribute anyway.
    """

    def __init__(self, hint: str, *, is_listed: bool = False) -> None:
        self._hint = hint
        # Programs that read every name of `dir` from a class need a value.
        self._is_listed = is_listed

    def __get__(self, instance: object, owner: type | None = None) -> Self:
        """Says what to write.

        Raises:
            AttributeError: Always, except for a class that is not `Explained`.
        """
        if instance is None and self._is_listed:
            return self
        raise AttributeError(self._hint)


def is_synchronous(cls: str, *, is_listed: bool = False) -> Hint:
    """Makes the `__aenter__` of a class that blocks its thread."""
    return Hint(
        f"{cls} is for `with`, and would block the event loop; in `async def` use fencelock.aio",
        is_listed=is_listed,
    )


def is_asynchronous(cls: str) -> Hint:
    """Makes the `__enter__` of a class that must be awaited."""
    return Hint(f"{cls} is for `async with`, not `with`")


_SLEEP = "leave it out: waiters don't poll, as the server notifies the first one in the queue"
_RAISE_ON_RELEASE_ERROR = "leave it out: a `with` whose lease was lost always raises LockLostError"

CLIENT_LOCK: Final = {
    "timeout": "in redis-py the TTL: give ttl for how long a lease lasts, and acquire(timeout=...) "
    "for how long to wait",
    "blocking_timeout": "give acquire(timeout=...)",
    "blocking": "use try_acquire() for one attempt",
    "sleep": _SLEEP,
    "thread_local": "leave it out: every thread that has the lease may release it",
    "raise_on_release_error": _RAISE_ON_RELEASE_ERROR,
    "lock_class": "leave it out",
}
"""Arguments of redis-py's `Redis.lock` that `Client.lock` lacks."""

LOCK_ACQUIRE: Final = {
    "blocking": "use try_acquire() for one attempt",
    "blocking_timeout": "give timeout for how long to wait",
    "sleep": _SLEEP,
    "token": "leave it out: each lease makes its own",
    "confirm_release": "write client.lock(name, confirm_release=False)",
}
"""Arguments of redis-py's `Lock.acquire` that ours lacks, and one that belongs to the lock."""

DISTRIBUTED_LOCK: Final = {
    "timeout": "in redis-py the TTL: give ttl for how long a crashed holder blocks others, and "
    "blocking_timeout for how long to wait",
    "blocking": "use acquire(blocking=False) for one attempt",
    "sleep": _SLEEP,
    "raise_on_release_error": _RAISE_ON_RELEASE_ERROR,
    "shared": "use fencelock.connect(url).lock(name, shared=True)",
    "slots": "use fencelock.connect(url).lock(name, slots=count)",
    "linger": "use fencelock.connect(url).lock(name, linger=seconds)",
    "confirm_release": "use fencelock.connect(url).lock(name, confirm_release=False)",
}
"""Arguments of redis-py's `Lock` and of our `Lock` that `DistributedLock` lacks."""

EXTEND: Final = {
    "extend": "leave extend() out: the lease is renewed in the background until it is released, "
    "and the ttl says how long it outlives a crash"
}
"""Attributes of redis-py's `Lock` that `DistributedLock` and leases lack."""

OF_LEASE: Final = ("check", "fence", "is_held", "lost_reason", "release", "remaining")
NOT_IN_LOCK: Final = EXTEND | {
    "locked": "read client.inspect(name).holders, which is empty if the lock is free",
    "owned": "call is_held() of the lease that acquire() returns",
    "reacquire": "the lease is renewed in the background; its renew() does so at once",
}
"""Attributes of redis-py's `Lock` that ours lacks. Those of a lease are added below."""

for _name in OF_LEASE:
    NOT_IN_LOCK[_name] = (
        f"{_name!r} belongs to the lease that acquire() returns: write `lease = lock.acquire()` "
        f"and `lease.{_name}`, or `with lock as lease:`"
    )


class Explained(type):
    """The type of classes that have hints.

    `dir` does not list hints, so completion, `help` and mocks don't take them for attributes.
    """

    def __dir__(cls) -> list[str]:
        """Lists the real attributes."""
        return [name for name in super().__dir__() if hasattr(cls, name)]


def missing(thing: object, name: str, hints: Mapping[str, str]) -> AttributeError:
    """Makes the error for a missing attribute, with a hint if there is one."""
    if name in hints:
        return AttributeError(hints[name])
    # With name and object Python adds what else may be meant.
    told = f"{type(thing).__name__!r} object has no attribute {name!r}"
    return AttributeError(told, name=name, obj=thing)


def explaining(hints: Mapping[str, str]) -> Callable[[ClassT], ClassT]:
    """Decorates an `Explained`: the errors for these attributes say what to write.

    A `__getattr__` could do the same, but would slow down every other attribute.
    """

    def known(thing: object) -> list[str]:
        return [name for name in object.__dir__(thing) if name not in hints]

    def explained(cls: ClassT) -> ClassT:
        for name, hint in hints.items():
            setattr(cls, name, Hint(hint))
        # Completion must not offer them.
        setattr(cls, "__dir__", known)  # noqa: B010 -- no checker lets it be assigned
        return cls

    return explained


def refuse(call: str, lock: object, given: Mapping[str, object], known: Mapping[str, str]) -> None:
    """Refuses arguments that a call does not take.

    Raises:
        InvalidArgumentError: redis-py takes them. The error says what to write instead of each.
        TypeError: No library takes them.
    """
    for name in given:
        if name not in known:
            raise TypeError(f"{call} got an unexpected keyword argument {name!r}")
    if given:
        refused = ", no ".join(f"{name} ({known[name]})" for name in given)
        raise InvalidArgumentError(
            f"lock {lock!r}: {call} takes no {refused}",
            lock=lock if isinstance(lock, str) else None,
        )
