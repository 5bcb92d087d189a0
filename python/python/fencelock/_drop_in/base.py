"""The common part of the synchronous lock and that of asyncio: everything except waiting."""

from __future__ import annotations

import itertools
import math
import sys
from typing import Any, ClassVar, Final, Generic, Literal, TypeVar

from fencelock import _servers
from fencelock._drop_in import holdings
from fencelock._drop_in.holdings import Holding
from fencelock._options import flag, shown
from fencelock._redis_clients import is_fake, is_mock, library_of, own_method
from fencelock._shared import ClientBase, LeaseBase, LockBase
from fencelock.errors import FencelockError, InvalidArgumentError, UnsupportedError

ClientT = TypeVar("ClientT", bound=ClientBase)
LockT = TypeVar("LockT", bound=LockBase[Any])

RENEWED_TTL: Final = 30.0
"""The TTL of a renewed lock, in seconds. Programs for redis-py expect no loss, so it is long."""

# The engine's numbers of the actions on a token.
CHECK, RELEASE, SET, ADD = range(4)

_TOKEN_PREFIX: Final = b"fl1-"
"""How the engine's random tokens begin."""

_SCRIPTS: Final = ("release", "extend", "reacquire")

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
"""The library's methods that ours may not call."""

_fake_fences: Final = itertools.count(1)
"""The fencing tokens on fakeredis. They are not kept there, as tests may compare its keys."""


class Base(Generic[ClientT]):
    """Stands before the library's `Lock` in the bases of a class."""

    _library: ClassVar[str]
    _lock_module: ClassVar[str]
    """The module of the library's `Lock`, after the library's name."""
    _kind: type[ClientT]

    name: Any
    timeout: Any
    blocking: Any
    blocking_timeout: Any
    local: Any

    def __init__(
        self,
        *args: Any,  # noqa: ANN401
        client: ClientT | None = None,
        renew: bool = False,
        **options: Any,  # noqa: ANN401
    ) -> None:
        """Takes the arguments of the library's `Lock`, `client` and `renew`. Nothing is sent."""
        self._has_own_client = client is not None
        self._renews = flag(renew, "renew")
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
        """Registers the library's scripts.

        Raises:
            InvalidArgumentError: The library's client is a mock, and `client` is not given.
        """
        # The class keeps its first scripts. Those of a mock would release nothing in later tests.
        if not is_mock(getattr(self, self._library)):
            for action in _SCRIPTS:
                self._register(action)
            super().register_scripts()  # type: ignore[misc]
        elif not self._has_own_client:
            raise self._refusal(
                "the client is a mock, which names no server; use fakeredis, mock the lock, or "
                'give the lock client=fencelock.connect("memory:")'
            )

    def _register(self, action: str) -> None:
        """Registers a script in the class that has its text, so that no class hides another's."""
        text = getattr(self, f"LUA_{action.upper()}_SCRIPT")
        is_own = text != self._original_script(action)
        home = type(self) if is_own else self._library_class()
        if getattr(home, f"lua_{action}") is None or (is_own and not self._has_own_script(action)):
            setattr(home, f"lua_{action}", getattr(self, self._library).register_script(text))

    def _library_class(self) -> object:
        return sys.modules[self._library + self._lock_module].Lock

    def _original_script(self, action: str) -> object:
        return getattr(self._library_class(), f"LUA_{action.upper()}_SCRIPT")

    def _refuse_hidden_overrides(self) -> None:
        """Refuses a subclass whose methods would have no effect."""
        kinds = type(self).__mro__
        for kind in kinds[kinds.index(Base) :]:
            if kind.__module__.partition(".")[0] == self._library:
                return
            for member in vars(kind).keys() & _REPLACED:
                raise self._refusal(
                    f"{kind.__name__}.{member} would have no effect, as fencelock's comes first; "
                    f"make {kind.__name__} the first base"
                )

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
        token = getattr(self.local, "token", None)
        holding = None if token is None else self._holding(self._encoded(token))
        if holding is None:
            advice = "read its fence between acquire() and release(), where it was acquired"
            raise self._error("LockError", f"lock {self.name!r}: {advice}")
        return holding.fence

    def _holding(self, token: bytes) -> Holding | None:
        """Returns the acquire of a token. Only its own object knows that of a chosen token."""
        own: Holding | None = getattr(self.local, "holding", None)
        return own if own is not None and own.token == token else holdings.find(token)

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
        if error.detail == "no_permission":
            return self._error("NoPermissionError", str(error))
        return self._error(_ERRORS.get(error.kind, "ResponseError"), str(error))

    def _not_owned(self, action: str) -> Exception:
        text = f"lock {self.name!r}: can't {action} it, as it has expired or was released"
        return self._error("LockNotOwnedError", text)

    def _encoded(self, value: object) -> bytes:
        """Returns the bytes that the library would send for a name or a token."""
        if isinstance(value, bytes):
            return value
        if isinstance(value, str) and value.isascii():
            return value.encode()
        theirs = self._theirs
        encoder = (theirs if hasattr(theirs, "get_encoder") else theirs.connection_pool).get_encoder
        return bytes(encoder().encode(value))

    def _key(self) -> str:
        """Returns the name whose UTF-8 is the key that the library would use."""
        try:
            return self._encoded(self.name).decode()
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

    def _timeout(self) -> float:
        """Returns the lock's timeout in seconds; 0 if it has none."""
        time = self._seconds(self.timeout or 0, "timeout")
        if time < 0:
            raise self._refusal(f"timeout is {time:g}; give a positive time, or None")
        return time

    def _limit(self, blocking: bool | None, blocking_timeout: object) -> float | None:
        """Returns the longest wait of an acquire in seconds; None: no limit."""
        if not (self.blocking if blocking is None else blocking):
            return 0
        given = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        limit = math.inf if given is None else self._seconds(given, "blocking_timeout")
        return None if limit == math.inf else max(limit, 0)

    def _check_acquire(self, token: object) -> None:
        """Refuses what an acquire can't honour. Tests on fakeredis get the same errors."""
        # A wrapper copies `__module__`, but has the globals of its own module.
        home = getattr(getattr(self, "do_acquire", None), "__globals__", {}).get("__name__", "")
        if home.partition(".")[0] != self._library:
            raise self._refusal(
                "do_acquire is overridden or patched, but a waiter in the queue makes no attempts; "
                "override or patch acquire instead"
            )
        self._key()
        if not self._timeout() and self._renews and token is not None:
            raise self._refusal("a renewed lock needs a random token; give a timeout, or no token")
        if token is not None and self._encoded(token).startswith(_TOKEN_PREFIX):
            raise self._refusal("tokens that begin with fl1- are fencelock's own; choose another")
        if self._is_fake:
            return
        if not self._has_own_client:
            if method := own_method(self._theirs, "set", "execute_command"):
                raise self._refusal(
                    f"the Redis client has its own {method}, which may change the key; write "
                    "lock_class=functools.partial(Lock, client=client), with a client of fencelock "
                    "that has the same prefix"
                )
        elif not self._client._store[0].startswith(("redis", "valkey")):
            for action in filter(self._has_own_script, _SCRIPTS):
                raise self._refusal(f"lua_{action} can't run, as the lock is not on Redis")

    def _configured(self, lock: LockT, token: object) -> LockT:
        """Gives a new, renewed lock of the client this lock's expiry and token."""
        timeout, chosen = self._timeout(), None if token is None else self._encoded(token)
        if timeout or not self._renews:
            try:
                lock._native = lock._native.for_drop_in(timeout or math.inf, chosen, None, None)
            except UnsupportedError:
                # Only Redis has locks without an expiry. Elsewhere renewal comes closest.
                if timeout or chosen is not None:
                    raise
            else:
                lock._renew = False
                return lock
        # An outage of 0 keeps a short `blocking_timeout` from cutting off the first response.
        lock._native = lock._native.for_drop_in(None, None, 0, None)
        return lock

    def _keep(self, lease: LeaseBase, token: object) -> Literal[True]:
        """Ends an acquire. Unless the lease is needed, only the token counts from here on."""
        native = lease._native
        # A token can't release a lock on ZooKeeper.
        is_needed = lease._lock._renew or self._client._store[0].startswith("zookeeper")
        stored = native.owner_token().encode() if token is None else self._encoded(token)
        holding = Holding(stored, native.fence, lease if is_needed else None)
        if token is None:
            holdings.remember(holding)
        self.local.holding, self.local.token = holding, stored
        if is_needed:
            native.handed_over = True
        else:
            native.abandon()
        return True

    def _keep_fake(self, is_held: bool) -> bool:
        if is_held:
            self.local.holding = Holding(self._encoded(self.local.token), next(_fake_fences))
        return is_held

    def _has_own_script(self, action: str) -> bool:
        """Whether the program has replaced one of the library's scripts, in an object or class."""
        script = getattr(self, f"lua_{action}")
        text = getattr(script, "script", None)
        return script is not None and text != self._original_script(action)

    def _is_released_by_library(self) -> bool:
        """Whether the library's script releases. Waiters then notice it by polling."""
        if self._is_fake or self._has_own_script("release"):
            return True
        return not self._has_own_client and bool(own_method(self._theirs, "evalsha"))

    def _is_changed_by_library(self, action: str) -> bool:
        """Whether the library's script changes the expiry, as in the installed version.

        Only a `client` of fencelock needs the engine, as it may have another server or prefix.
        """
        return not self._has_own_client or self._has_own_script(action)

    def _may_be_lease(self) -> bool:
        """Whether the token may be that of a lease, such as one of an earlier release's drop-in.

        The server cuts a lease to its TTL, also after the library has extended it. So the engine
        first adds 0 s, which turns a lease into a lock with a fixed expiry.
        """
        token = self._encoded(self.local.token)
        return not self._is_fake and token.startswith(_TOKEN_PREFIX) and not self._holding(token)

    def _refuse_renewed(self) -> None:
        """Refuses to extend a renewed lock, as the library does for a key without an expiry."""
        holding = self._holding(self._encoded(self.local.token))
        if holding is not None and holding.is_renewed:
            raise self._no_expiry()

    def _no_expiry(self) -> Exception:
        text = f"lock {self.name!r}: can't extend it, as it has no timeout"
        return self._error("LockNotOwnedError", text)

    def _extension(self, left: float | None, given: object, replaces: bool) -> tuple[int, float]:
        """Returns the engine's action for `extend`, on a lock that lasts `left` seconds."""
        if left is None:
            raise self._not_owned("extend")
        if left == math.inf:
            raise self._no_expiry()
        time = int(self._seconds(given, "additional_time") * 1000) / 1000
        # As in redis-py 8.2, a time that would end the lock changes nothing.
        if (time if replaces else left + time) <= 0:
            return CHECK, 0
        return SET if replaces else ADD, time

    def _confirmed(self, left: float | None, action: str) -> Literal[True]:
        if left is None:
            raise self._not_owned(action)
        return True
