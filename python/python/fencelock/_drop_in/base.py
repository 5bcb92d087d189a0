"""The common part of the synchronous lock and that of asyncio: everything except waiting."""

from __future__ import annotations

import hashlib
import itertools
import math
import sys
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, Literal, TypeVar

from fencelock import _servers
from fencelock._drop_in import holdings
from fencelock._options import shown
from fencelock._redis_clients import is_fake, is_mock, library_of
from fencelock._shared import ClientBase, LeaseBase
from fencelock.errors import FencelockError, InvalidArgumentError

if TYPE_CHECKING:
    from fencelock.client import Inspection

ClientT = TypeVar("ClientT", bound=ClientBase)

RENEWED_TTL: Final = 30.0
"""The TTL of a lock without a timeout, in seconds. Such programs expect no loss, so it is long."""

SHORT_WAIT: Final = 5.0
"""The default `response_timeout`. A shorter wait may end before a slow server has answered."""

QUEUED_TTL: Final = 10.0
"""The longest TTL of a waiter. A waiter that is stopped or gone still gets the lock for so long."""

SHORTEST: Final = 0.05
LONGEST: Final = 86400.0

_ERRORS: Final = {
    "unavailable": "ConnectionError",
    "closed": "ConnectionError",
    "denied": "AuthenticationError",
    "lost": "LockNotOwnedError",
    "not_held": "LockNotOwnedError",
    "would_deadlock": "LockError",
}
"""The libraries' errors by the kinds of ours. The other kinds become a `ResponseError`."""

_REPLACED: Final = ("acquire", "do_release", "do_extend", "do_reacquire")
"""The library's methods that ours don't call for a token of fencelock."""

_fake_fences: Final = itertools.count(1)
"""The fencing tokens on fakeredis. They are not kept there, as tests may compare its keys."""


class Base(Generic[ClientT]):
    """Stands before the library's `Lock` in the bases of a class."""

    _library: ClassVar[str]
    _kind: type[ClientT]
    _is_entering = False
    """Whether a `with` acquires. If callers share the object, only the log may be affected."""

    name: Any
    timeout: Any
    blocking: Any
    blocking_timeout: Any
    local: Any

    def __init__(self, *args: Any, client: ClientT | None = None, **options: Any) -> None:  # noqa: ANN401
        """Takes the arguments of the library's `Lock`, and `client`. Nothing is sent."""
        self._has_own_client = client is not None
        super().__init__(*args, **options)
        self._theirs = getattr(self, self._library)
        self._refuse_hidden_overrides()
        if client is not None and not isinstance(client, self._kind):
            raise self._refusal(
                f"client is of type {type(client).__name__}; give a {self._kind._title}"
            )
        if client is None and (library := library_of(self._theirs)) != self._library:
            advice = f"use fencelock.{library}" if library else f"give one of {self._library}-py"
            raise self._refusal(f"the client is a {type(self._theirs).__name__}; {advice}")
        # The engine can't reach fakeredis, so the library's own lock takes the key there.
        self._is_fake = client is None and is_fake(self._theirs)
        if not self._is_fake:
            self._client = client or self._shared_client()

    def register_scripts(self) -> None:
        """Registers the library's scripts, which serve the tokens of its own locks.

        Raises:
            InvalidArgumentError: The library's client is a mock, and `client` is not given.
        """
        # The class keeps its first scripts. Those of a mock would release nothing in later tests.
        if not is_mock(getattr(self, self._library)):
            super().register_scripts()  # type: ignore[misc]
        elif not self._has_own_client:
            raise self._refusal(
                "the client is a mock, which names no server; use fakeredis, mock the lock, or "
                'give the lock client=fencelock.connect("memory:")'
            )

    def _refuse_hidden_overrides(self) -> None:
        """Refuses a subclass whose scripts or methods would have no effect."""
        is_behind = False
        for kind in type(self).__mro__:
            if kind.__module__.partition(".")[0] == self._library:
                return
            for member in vars(kind):
                if member.startswith("LUA_"):
                    why = "fencelock's queue needs its own scripts; remove it"
                elif is_behind and member in _REPLACED:
                    why = f"fencelock's comes first; make {kind.__name__} the first base"
                else:
                    continue
                raise self._refusal(f"{kind.__name__}.{member} would have no effect, as {why}")
            is_behind = is_behind or kind is Base

    def _shared_client(self) -> ClientT:
        try:
            return _servers.shared(self._kind, _servers.of_client(self._theirs))
        except InvalidArgumentError as error:
            raise self._refusal(
                f"{error}. For a client of fencelock, write lock_class=functools.partial(Lock, "
                "client=client), or Django's FENCELOCK_CLIENT"
            ) from None

    @property
    def fence(self) -> int:
        """The fencing token: larger than that of every earlier holder that uses fencelock.

        Raises:
            LockError: This process has not acquired the lock, or has released it.
        """
        token = _bytes(getattr(self.local, "token", None))
        if self._is_fake and token == getattr(self.local, "fake_token", None):
            return int(self.local.fake_fence)
        holding = holdings.find(token)
        if holding is None:
            advice = "read its fence between acquire() and release(), where it was acquired"
            raise self._error("LockError", f"lock {self.name!r}: {advice}")
        return holding.native.fence

    def _refusal(self, text: str) -> InvalidArgumentError:
        """Makes an error that is no `LockError`, as programs take those for a busy lock."""
        name = self.name if isinstance(self.name, str) else None
        return InvalidArgumentError(f"lock {shown(self.name)}: {text}", lock=name)

    def _error(self, kind: str, text: str) -> Exception:
        error: Exception = getattr(sys.modules[f"{self._library}.exceptions"], kind)(text)
        if kind.startswith("Lock"):
            vars(error)["lock_name"] = self.name
        return error

    def _translated(self, error: FencelockError) -> Exception:
        """Makes the library's error of ours. A wrong argument stays what it is."""
        if error.kind in ("invalid_argument", "unsupported"):
            return type(error)(str(error), lock=error.lock)
        if error.kind == "denied" and "NOPERM" in str(error):
            return self._error("NoPermissionError", str(error))
        return self._error(_ERRORS.get(error.kind, "ResponseError"), str(error))

    def _not_owned(self, action: str) -> Exception:
        text = f"lock {self.name!r}: can't {action} it, as it has expired or was released"
        return self._error("LockNotOwnedError", text)

    def _key(self) -> str:
        """Returns the name whose UTF-8 is the key that the library would use."""
        name = self.name
        if isinstance(name, str) and name.isascii():
            return name
        theirs = self._theirs
        encoder = (theirs if hasattr(theirs, "get_encoder") else theirs.connection_pool).get_encoder
        try:
            return bytes(encoder().encode(name)).decode()
        except UnicodeError:
            raise self._refusal("the name is not UTF-8; use a name that is") from None

    def _seconds(self, time: Any, what: str) -> float:  # noqa: ANN401
        try:
            number = math.nan if isinstance(time, (str, bytes)) else float(time)
        except (TypeError, OverflowError):
            number = math.nan
        if math.isnan(number):
            raise self._refusal(f"{what} is {shown(time)}; give a number of seconds")
        return number

    def _ttl(self, time: float) -> float:
        """Returns a TTL that the engine takes. A longer one is safe, but a shorter one is not."""
        if time > LONGEST:
            raise self._refusal(
                f"it would last {time:g} s, but 24 h is the most; leave the timeout out to hold it "
                "until its release, or use client.once() for a job that must not run again"
            )
        return max(time, SHORTEST)

    def _timeout(self) -> float:
        """Returns the lock's timeout in seconds; 0 if it has none."""
        time = self._seconds(self.timeout or 0, "timeout")
        if time < 0:
            raise self._refusal(f"timeout is {time:g}; give a positive time, or None")
        return time

    def _plan(
        self, blocking: bool | None, blocking_timeout: object, token: object
    ) -> tuple[float, bool, float | None]:
        """Returns the TTL of an acquire, whether it is renewed, and the longest wait."""
        if token is not None:
            raise self._refusal(
                "acquire() takes no token, as each lease needs a random one; read lock.local.token "
                "after the call, and pass that on"
            )
        # A wrapper copies `__module__`, but has the globals of its own module.
        home = getattr(getattr(self, "do_acquire", None), "__globals__", {}).get("__name__", "")
        if home.partition(".")[0] != self._library:
            raise self._refusal(
                "do_acquire is overridden or patched, but a waiter in the queue makes no attempts; "
                "override or patch acquire instead"
            )
        timeout = self._timeout()
        ttl = self._ttl(timeout) if timeout else RENEWED_TTL
        if not (self.blocking if blocking is None else blocking):
            return ttl, not timeout, 0
        given = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        limit = math.inf if given is None else self._seconds(given, "blocking_timeout")
        return ttl, not timeout, None if limit == math.inf else max(limit, 0)

    def _queued_ttl(self, ttl: float, renew: bool) -> float:
        """Returns the TTL of a wait. After the grant, the token extends a shorter one."""
        return ttl if renew or self._is_on_zookeeper() else min(ttl, QUEUED_TTL)

    def _is_on_zookeeper(self) -> bool:
        return self._client._store[0].startswith("zookeeper")

    def _keep(self, lease: LeaseBase | None) -> bool:
        if lease is None:
            return False
        self.local.holding = holding = holdings.keep(lease)
        self.local.token = holding.token
        # Without a `with`, a program may mean the lock to expire, and the engine would report a
        # loss. A token can't release a lock on ZooKeeper, so there the lease stays.
        if not self._is_entering and not self._is_on_zookeeper():
            holding.leave_to_expire()
        return True

    def _keep_fake(self, is_held: bool) -> bool:
        if is_held:
            self.local.fake_token, self.local.fake_fence = self.local.token, next(_fake_fences)
        return is_held

    def _our(self, token: object) -> str | None:
        """Returns a token of fencelock as text; None for one of the library's own lock."""
        text = _bytes(token).decode(errors="replace")
        return text if text.startswith("fl1-") and not self._is_fake else None

    def _extension(self, additional_time: object) -> float:
        """Checks the time of an `extend`. The library refuses it for a timeout of 0, too."""
        if not self.timeout:
            text = f"lock {self.name!r}: can't extend it, as it has no timeout"
            raise self._error("LockNotOwnedError", text)
        return self._seconds(additional_time, "additional_time")

    def _extended(self, token: str, was_held: object) -> Literal[True]:
        """Ends an extension. The lease of this process would end too early, so it is given up."""
        if not was_held:
            raise self._not_owned("extend")
        if (holding := holdings.find(token.encode())) is not None:
            holding.leave_to_expire()
        return True

    def _is_owned(self, seen: Inspection) -> bool:
        token, holder = _bytes(self.local.token), seen.holder
        if holder is None or not token:
            return False
        if (holding := holdings.find(token)) is not None:
            return holder.fence == holding.native.fence
        # PostgreSQL has another hash than the other backends.
        hashes = hashlib.sha1(token, usedforsecurity=False), hashlib.sha256(token)
        return any(one.hexdigest().startswith(holder.id) for one in hashes)


def remaining(seen: Inspection) -> float:
    """Returns how many seconds the server keeps a lock."""
    return (seen.holder and seen.holder.remaining) or 0


def _bytes(token: object) -> bytes:
    if isinstance(token, str):
        return token.encode(errors="replace")
    return bytes(token) if isinstance(token, (bytes, bytearray, memoryview)) else b""
