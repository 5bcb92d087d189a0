"""Errors that suggest the right call, for users of other lock libraries and for common mistakes."""

import functools
from collections.abc import Callable, Mapping
from typing import Final, NoReturn, Self, cast

from fencelock._secrets import hide_passwords
from fencelock.errors import InvalidArgumentError


class Hint:
    """A descriptor for an attribute that a class lacks. Reading it raises an error with advice.

    `hasattr` is false for a hint. Hide hints from type checkers, so that they still report the
    attribute as missing.
    """

    def __init__(self, hint: str, *, is_listed: bool = False) -> None:
        self._hint = hint
        # Without `HintedMeta`, `dir` lists the hint, so reading it from the class must not raise.
        self._is_listed = is_listed

    def __get__(self, instance: object, owner: type | None = None) -> Self:
        """Raises the hint.

        Raises:
            AttributeError: Always, unless a hint with `is_listed` is read from the class.
        """
        if instance is None and self._is_listed:
            return self
        raise AttributeError(self._hint)


def sync_only(cls: str, *, is_listed: bool = False) -> Hint:
    """Returns the hint for `__aexit__` of a synchronous class, which `async with` reads first."""
    return Hint(
        f"{cls} is for `with`, and would block the event loop; in `async def` use fencelock.aio",
        is_listed=is_listed,
    )


def async_only(cls: str) -> Hint:
    """Returns the hint for `__exit__` of an asynchronous class, which `with` reads first."""
    return Hint(f"{cls} is for `async with`, not `with`")


class _Decorator:
    """A decorator that raises `TypeError` when it is used as a result or as a lock."""

    def __init__(self, decorate: Callable[..., object], misuse: str) -> None:
        functools.update_wrapper(self, decorate)
        self._decorate = decorate
        self._misuse = misuse

    def __call__(self, /, *args: object, **kwargs: object) -> object:
        return self._decorate(*args, **kwargs)

    def _refuse(self, *_arguments: object) -> NoReturn:
        raise TypeError(self._misuse)

    __bool__ = __enter__ = __exit__ = __aenter__ = __aexit__ = __await__ = _refuse


def as_decorator[DecoratorT: Callable[..., object]](
    decorate: DecoratorT, misuse: str
) -> DecoratorT:
    """Makes `if`, `with` and `await` of a decorator fail with the message `misuse`.

    A plain function counts as true, so the body of an `if` would run without the lock.
    """
    return cast("DecoratorT", _Decorator(decorate, misuse))


def truth_error(subject: str) -> TypeError:
    """Builds the error for a lock that is used as a condition."""
    return TypeError(
        f"{hide_passwords(subject)}: the object has acquired nothing, and is neither true nor "
        "false; write `with lock:` or `if lease := lock.try_acquire():`, for several locks `with "
        "client.lock_all([a, b]):`, and for an optional one `lock is None`"
    )


def election_truth_error(name: str) -> TypeError:
    """Builds the error for an election that is used as a condition."""
    return TypeError(
        f"election {hide_passwords(name)!r}: the object has not campaigned, and is neither true "
        "nor false; write `with election.campaign():`, and for an optional one `election is None`"
    )


_SLEEP_HINT = "leave it out: waiters don't poll, as the server notifies the first one in the queue"
_RAISE_ON_RELEASE_ERROR_HINT = (
    "leave it out: a `with` whose lease was lost always raises LockLostError"
)

USE_LOCKED: Final = (
    "for a lock for each argument, write @client.locked(…), not @client.lock(…), and as that "
    "renames the lock, first stop all programs that use it. If the braces are a hash tag, write "
    "them twice in @client.locked(…)"
)
"""The advice for a `Lock` that decorates a function, and has a template as its name."""

CLIENT_LOCK: Final = {
    "timeout": "in redis-py the TTL: give ttl for how long a lease lasts, and acquire(timeout=...) "
    "for how long to wait",
    "blocking_timeout": "give acquire(timeout=...)",
    "blocking": "use try_acquire() for one attempt",
    "sleep": _SLEEP_HINT,
    "thread_local": "leave it out: every thread that has the lease may release it",
    "raise_on_release_error": _RAISE_ON_RELEASE_ERROR_HINT,
    "lock_class": "leave it out",
}
"""Arguments of redis-py's `Redis.lock`, and of `Client.locked`, that `Client.lock` lacks."""

LOCK_ACQUIRE: Final = {
    "blocking": "use try_acquire() for one attempt",
    "blocking_timeout": "give timeout for how long to wait",
    "sleep": _SLEEP_HINT,
    "token": "leave it out: each lease makes its own",
    "confirm_release": "write client.lock(name, confirm_release=False)",
}
"""Arguments of redis-py's `Lock.acquire` that ours lacks, and our option `confirm_release`."""

DISTRIBUTED_LOCK: Final = {
    "timeout": "in redis-py the TTL: give ttl for how long a crashed holder blocks others, and "
    "blocking_timeout for how long to wait",
    "blocking": "use acquire(blocking=False) for one attempt",
    "sleep": _SLEEP_HINT,
    "raise_on_release_error": _RAISE_ON_RELEASE_ERROR_HINT,
    "shared": "use fencelock.connect(url).lock(name, shared=True)",
    "slots": "use fencelock.connect(url).lock(name, slots=count)",
    "linger": "use fencelock.connect(url).lock(name, linger=seconds)",
    "confirm_release": "use fencelock.connect(url).lock(name, confirm_release=False)",
}
"""Arguments of redis-py's `Lock` and of our `Lock` that `DistributedLock` lacks."""

EXTEND: Final = {
    "extend": "leave extend() out: the lease is renewed in the background until it is released, "
    "and the ttl says how long it outlives a crash. With renew=False, call the lease's renew() "
    "instead, within each ttl"
}
"""Attributes of redis-py's `Lock` that `DistributedLock` and leases lack."""

LEASE_ATTRIBUTES: Final = ("check", "fence", "is_held", "lost_reason", "release", "remaining")
"""Attributes of a lease that users often look for on the lock."""
NOT_IN_LOCK: Final = EXTEND | {
    "locked": "read client.inspect(name).holders, which is empty if the lock is free",
    "owned": "call is_held() of the lease that acquire() returns",
    "reacquire": "the lease is renewed in the background; its renew() does so at once",
}
"""Attributes of redis-py's `Lock` that ours lacks. Those of a lease are added below."""

for _name in LEASE_ATTRIBUTES:
    NOT_IN_LOCK[_name] = (
        f"{_name!r} belongs to the lease that acquire() returns: write `lease = lock.acquire()` "
        f"and `lease.{_name}`, or `with lock as lease:`"
    )


class HintedMeta(type):
    """The metaclass of classes that have `Hint` attributes.

    `dir` does not list hints, so completion, `help` and mocks don't take them for attributes.
    """

    def __dir__(cls) -> list[str]:
        """Lists the real attributes."""
        return [name for name in super().__dir__() if hasattr(cls, name)]


def attribute_error(instance: object, name: str, hints: Mapping[str, str]) -> AttributeError:
    """Builds the error for a missing attribute, with a hint if there is one."""
    if name in hints:
        return AttributeError(hints[name])
    # Given `name` and `obj`, Python adds its "Did you mean" suggestion.
    message = f"{type(instance).__name__!r} object has no attribute {name!r}"
    return AttributeError(message, name=name, obj=instance)


def with_hints[ClassT: type](hints: Mapping[str, str]) -> Callable[[ClassT], ClassT]:
    """Returns a class decorator that adds a `Hint` for each entry. The class must use `HintedMeta`.

    A `__getattr__` could do the same, but would slow down every other attribute.
    """

    def list_attributes(instance: object) -> list[str]:
        return [name for name in object.__dir__(instance) if name not in hints]

    def decorate(cls: ClassT) -> ClassT:
        for name, hint in hints.items():
            setattr(cls, name, Hint(hint))
        # Hide the hints from `dir(instance)` too, so that completion does not offer them.
        setattr(cls, "__dir__", list_attributes)  # noqa: B010 -- mypy rejects an assignment
        return cls

    return decorate


def reject_keywords(
    call: str, lock: object, given: Mapping[str, object], known: Mapping[str, str]
) -> None:
    """Rejects unsupported keyword arguments.

    Raises:
        InvalidArgumentError: All of them have hints. The error says what to write instead of each.
        TypeError: One of them has no hint.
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
