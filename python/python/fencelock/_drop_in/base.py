"""The parts of the synchronous and asynchronous drop-ins that never wait."""

import functools
import itertools
import math
import operator
import sys
from typing import Any, ClassVar, Final, Literal

from fencelock._api._base import ClientBase, LeaseBase, LockBase
from fencelock._arguments._options import check_bool, short_repr
from fencelock._drop_in import holdings, places
from fencelock._drop_in.holdings import Holding
from fencelock._drop_in.places import Place
from fencelock._drop_in.refusals import OOM_TEXT, as_outage, make_refusal
from fencelock._redis._clients import (
    client_behind,
    find_replaced_command,
    is_fake,
    is_mock,
    library_behind,
    unwrap_mock,
    unwrapped_library,
)
from fencelock._redis._probes import Check, can_call
from fencelock._secrets import hide_passwords
from fencelock.errors import FencelockError, InvalidArgumentError, UnsupportedError

RENEWED_TTL: Final = 30.0
"""The TTL of a renewed lock in seconds. It is long, as redis-py programs don't expect a loss."""

# The engine's codes for the actions of `token_action`.
CHECK, RELEASE, SET, ADD, REPLACE = 0, 1, 2, 3, 6

_MAX_SLEEP: Final = 3600.0
"""The cap on `sleep`, in seconds. The engine polls more often than this in any case."""

_TOKEN_PREFIX: Final = b"fl1-"
"""The prefix of the owner tokens that the engine generates."""

_SCRIPTS: Final = {
    action: (f"lua_{action}", f"LUA_{action.upper()}_SCRIPT")
    for action in ("release", "extend", "reacquire")
}
"""The attributes of the library's `Lock` for each action: its registered script, and its text."""

_read_scripts: Final = operator.attrgetter(*(script for script, _ in _SCRIPTS.values()))
_read_texts: Final = operator.attrgetter(*(text for _, text in _SCRIPTS.values()))

_ERRORS: Final = {
    "unavailable": "ConnectionError",
    "closed": "ConnectionError",
    "denied": "AuthenticationError",
    "would_deadlock": "LockError",
}
"""The library's exception for each of our error kinds. Other kinds become a `ResponseError`."""

_REPLACED_METHODS: Final = ("acquire", "do_release", "do_extend", "do_reacquire")
"""The methods that the drop-in replaces, usually without calling `super()`."""

_fake_fences: Final = itertools.count(1)
"""Fencing tokens for locks on fakeredis. They aren't stored there, as tests may compare its keys.
"""


@functools.lru_cache(maxsize=64)
def _classes_after_mixin(lock_class: type, library: str) -> tuple[type, ...]:
    """Returns the classes between `DropInBase` and the library's `Lock` in a class's MRO."""
    kinds = lock_class.__mro__[lock_class.__mro__.index(DropInBase) + 1 :]
    return tuple(
        itertools.takewhile(lambda kind: kind.__module__.partition(".")[0] != library, kinds)
    )


class DropInBase[ClientT: ClientBase]:
    """A mixin that precedes the `Lock` of the library (redis-py or valkey-py) in the MRO."""

    _library: ClassVar[str]
    _lock_module: ClassVar[str]
    """The module of the library's `Lock`, relative to the library's package."""
    _client_class: type[ClientT]
    _pool: object = None
    _pool_place: Place[ClientT] | None = None
    """The server and database (the *place*) of `_pool`, the client's pool at this lock's creation.

    None if the library's client is wrapped, or its pool had no place yet.
    """

    name: Any
    """The lock's key."""
    timeout: Any
    """The seconds after which the lock expires; None for no expiry."""
    sleep: Any
    """The seconds between a waiter's polls, 0.1 at least.

    A waiter has to poll, as a release by the library's own `Lock` sends no message.
    """
    blocking: Any
    """Whether `acquire` waits by default."""
    blocking_timeout: Any
    """The longest wait of `acquire` in seconds; None for no limit."""
    local: Any
    """Keeps the owner token as `token`, by default for each thread."""

    def __init__(
        self,
        *args: Any,  # noqa: ANN401
        client: ClientT | None = None,
        renew: bool = False,
        **options: Any,  # noqa: ANN401
    ) -> None:
        """Takes the arguments of the library's `Lock`, plus `client` and `renew`. Does no I/O."""
        self._has_explicit_client = client is not None
        self._renews = check_bool(renew, "renew")
        super().__init__(*args, **options)
        theirs = self._library_client = getattr(self, self._library)
        self._reject_hidden_overrides()
        self._explicit_client = client
        self._is_fake = False
        if client is None:
            # Programs create a lock for each request, so a known client is not examined again.
            if unwrapped_library(theirs) == self._library:
                self._pool_place = places.known_of_pool(self._client_class, theirs)
            if self._pool_place is None:
                self._examine_library_client()
            else:
                self._pool = theirs.connection_pool
        elif not isinstance(client, self._client_class):
            raise self._invalid_argument(
                f"client is of type {type(client).__name__}; give a "
                f"{self._client_class._display_name}"
            )

    def _examine_library_client(self) -> None:
        """Raises for a client of another library, or one whose settings can't be read."""
        if (library := library_behind(self._library_client)) != self._library:
            advice = f"use fencelock.{library}" if library else f"give one of {self._library}-py"
            raise self._invalid_argument(
                f"the client is a {type(self._library_client).__name__}; {advice}"
            )
        # The engine can't reach fakeredis, so the library's own lock takes the key there.
        self._is_fake = is_fake(self._library_client)
        if not self._is_fake:
            self._find_place()

    def _find_place(self) -> Place[ClientT]:
        """Returns the current place (server and database) of the library's client.

        Each call looks it up, as a proxy may forward to another client for each request.
        """
        try:
            place = self._pool_place
            if place is not None and self._library_client.connection_pool is self._pool:
                place.follow_settings(self._pool)
                return place
            return places.find(self._client_class, self._library_client)
        except InvalidArgumentError as error:
            raise self._invalid_argument(
                f"{error}. For a client of fencelock, write lock_class=functools.partial(Lock, "
                "client=client), or Django's FENCELOCK_CLIENT"
            ) from None

    @property
    def _client(self) -> ClientT:
        """The `client` argument, or else the shared client for the Redis client's settings."""
        return self._explicit_client or self._find_place().client

    def _former_client(self, token: bytes, current: ClientT) -> ClientT | None:
        """Returns the client that took this token's lock, if its store is not that of `current`.

        That happens when the Redis client's settings change while the lock is held. Otherwise the
        result is None.
        """
        holding = self._find_holding(token)
        taker: Any = None if holding is None else holding.client
        return None if taker is None or taker._store == current._store else taker

    def _has_moved(self, token: object) -> bool:
        """Whether the library's client has changed server or database since a token's acquire."""
        if self._is_fake or token is None:
            return False
        return self._former_client(self._to_bytes(token), self._client) is not None

    def register_scripts(self) -> None:
        """Registers the library's scripts.

        Raises:
            InvalidArgumentError: The library's client is a mock that wraps no client, and `client`
                is not given.
        """
        # The class caches the first scripts it registers. A mock's would break later tests.
        library_client = getattr(self, self._library)
        if unwrapped_library(library_client) or not is_mock(
            library_client := unwrap_mock(library_client)
        ):
            if not self._has_standard_scripts():
                self._register_scripts_by_class(library_client)
            super().register_scripts()  # type: ignore[misc]
        elif not self._has_explicit_client:
            raise self._invalid_argument(
                "the client is a mock, which names no server; use fakeredis, mock the lock, or "
                'give the lock client=fencelock.connect("memory:")'
            )

    def _has_standard_scripts(self) -> bool:
        """Whether this lock has the library's own Lua scripts, and those are registered already."""
        library_class = self._library_class()
        return _read_texts(self) == _read_texts(library_class) and None not in _read_scripts(
            library_class
        )

    def _register_scripts_by_class(self, library_client: Any) -> None:  # noqa: ANN401
        """Caches a custom Lua script on this subclass, and a standard one on the library's `Lock`.

        Otherwise a class could inherit the wrong script.
        """
        library_class = self._library_class()
        for action, (script_name, text_name) in _SCRIPTS.items():
            text = getattr(self, text_name)
            is_custom = text != getattr(library_class, text_name)
            home = type(self) if is_custom else library_class
            if getattr(home, script_name) is None or (
                is_custom and not self._has_custom_script(action)
            ):
                setattr(home, script_name, library_client.register_script(text))

    def _library_class(self) -> object:
        return sys.modules[self._library + self._lock_module].Lock

    def _reject_hidden_overrides(self) -> None:
        """Rejects a class whose overrides follow this mixin in the MRO, and would never run."""
        lock_class: type = type(self)
        for kind in _classes_after_mixin(lock_class, self._library):
            for member in vars(kind).keys() & _REPLACED_METHODS:
                raise self._invalid_argument(
                    f"{kind.__name__}.{member} would have no effect, as fencelock's comes first; "
                    f"make {kind.__name__} the first base"
                )

    @property
    def fence(self) -> int:
        """The fencing token: larger than that of every earlier holder that uses fencelock.

        Raises:
            LockError: This process has not acquired the lock, or has released it.
        """
        token = getattr(self.local, "token", None)
        holding = None if token is None else self._find_holding(self._to_bytes(token))
        if holding is None:
            advice = "read its fence between acquire() and release(), where it was acquired"
            raise self._library_error("LockError", f"lock {self.name!r}: {advice}")
        return holding.fence

    def _find_holding(self, token: bytes) -> Holding | None:
        """Looks up a token. A token that the program chose is known only to its own lock object."""
        own: Holding | None = getattr(self.local, "holding", None)
        return own if own is not None and own.token == token else holdings.find(token)

    def _invalid_argument(self, text: str) -> InvalidArgumentError:
        """Builds an argument error. A `LockError` would be mistaken for a busy lock."""
        name = self.name if isinstance(self.name, str) else None
        return InvalidArgumentError(f"lock {short_repr(self.name)}: {text}", lock=name)

    def _library_error(self, kind: str, text: str) -> Exception:
        error: Exception = getattr(sys.modules[f"{self._library}.exceptions"], kind)(
            hide_passwords(text)
        )
        if kind.startswith("Lock"):
            vars(error)["lock_name"] = self.name
        return error

    def _translate_error(self, error: FencelockError) -> Exception:
        """Converts our error to the library's, unless it is about the call's arguments."""
        if error.kind in ("invalid_argument", "unsupported"):
            return type(error)(str(error), lock=error.lock)
        if error.kind in ("lost", "not_held"):
            # Only the release of a lease fails so. An action by token has a result instead.
            return self._not_owned_error("release", str(error))
        if error._outage_code is not None:
            text = OOM_TEXT + str(error) if error._outage_code == "OOM" else str(error)
            return make_refusal(self._library, error._outage_code, text)
        if error.detail == "no_permission":
            return self._library_error("NoPermissionError", str(error))
        return self._library_error(_ERRORS.get(error.kind, "ResponseError"), str(error))

    def _not_owned_error(self, action: str, why: str) -> Exception:
        """Builds a `LockNotOwnedError`. The library's text comes first, as programs look for it."""
        text = f"Cannot {action} a lock that's no longer owned; {why}"
        return self._library_error("LockNotOwnedError", text)

    def _to_bytes(self, value: object) -> bytes:
        """Returns the bytes that the library would send for a name or a token."""
        if isinstance(value, bytes):
            return value
        if isinstance(value, str) and value.isascii():
            return value.encode()
        library_client = self._library_client
        encoder = (
            library_client
            if hasattr(library_client, "get_encoder")
            else library_client.connection_pool
        ).get_encoder
        return bytes(encoder().encode(value))

    def _key(self) -> str:
        """Returns the name whose UTF-8 is the key that the library would use."""
        name = self.name
        if type(name) is str and name.isascii():
            return name
        try:
            return self._to_bytes(self.name).decode()
        except UnicodeError:
            raise self._invalid_argument("the name is not UTF-8; use a name that is") from None

    def _seconds(self, time: Any, what: str) -> float:  # noqa: ANN401
        try:
            number = math.nan if isinstance(time, (str, bytes)) else float(time)
        except TypeError, OverflowError:
            number = math.nan
        if math.isnan(number):
            raise self._invalid_argument(f"{what} is {short_repr(time)}; give a number of seconds")
        return number

    def _expiry_seconds(self) -> float:
        """Returns the lock's timeout in seconds; 0 if it has none."""
        time = self._seconds(self.timeout or 0, "timeout")
        if time < 0:
            raise self._invalid_argument(f"timeout is {time:g}; give a positive time, or None")
        return time

    def _wait_timeout(self, blocking: bool | None, blocking_timeout: object) -> float | None:
        """Returns the timeout of an acquire in seconds; None for no timeout."""
        if not (self.blocking if blocking is None else blocking):
            return 0
        given = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        limit = math.inf if given is None else self._seconds(given, "blocking_timeout")
        return None if limit == math.inf else max(limit, 0)

    def _poll_interval(self, sleep: Any) -> float | None:  # noqa: ANN401
        """Returns `sleep` (default: the lock's) in seconds; None unless it's a positive number."""
        try:
            time = float(self.sleep if sleep is None else sleep)
        except TypeError, ValueError, OverflowError:
            return None
        return min(time, _MAX_SLEEP) if time > 0 else None

    def _check_acquire(self, token: object) -> tuple[str, float]:
        """Returns the key and the expiry in seconds, and rejects what an acquire can't honour.

        This also runs on fakeredis, so that a program's tests get the errors of a real server.
        """
        # `functools.wraps` copies `__module__`, so `__globals__` shows where the method is defined.
        home = getattr(getattr(self, "do_acquire", None), "__globals__", {}).get("__name__", "")
        if home.partition(".")[0] != self._library:
            raise self._invalid_argument(
                "do_acquire is overridden or patched, but a waiter in the queue makes no attempts; "
                "override or patch acquire instead"
            )
        key, expiry = self._key(), self._expiry_seconds()
        if self._renews and expiry:
            raise self._invalid_argument(
                "a lock with a timeout is not renewed, and would expire under its holder; remove "
                "the timeout, or take this lock without renew=True (in Django, from a cache "
                "without FENCELOCK_RENEW)"
            )
        if self._renews and token is not None:
            raise self._invalid_argument(
                "a renewed lock needs a random token; give no token, or a timeout instead of renew"
            )
        if token is not None and self._to_bytes(token).startswith(_TOKEN_PREFIX):
            raise self._invalid_argument(
                "tokens that begin with fl1- are fencelock's own; choose another"
            )
        if self._has_explicit_client and not self._client._store[0].startswith(("redis", "valkey")):
            for action in filter(self._has_custom_script, _SCRIPTS):
                raise self._invalid_argument(f"lua_{action} can't run, as the lock is not on Redis")
        return key, expiry

    def _wrapped_method(self) -> str | None:
        """Returns the method of the library's client that may change the lock's key, if any.

        A wrapper may only trace, or it may add a prefix, so that the library's lock and this one
        would have two keys. To tell them apart, the library's client sets a probe's key, and the
        engine deletes it. Each acquire does so, as a prefix may depend on the request.
        """
        if self._has_explicit_client:
            return None
        return self._replaced_command("set", "execute_command")

    def _replaced_command(self, *names: str) -> str | None:
        """Like `find_replaced_command`, without examining an unwrapped client's class again."""
        theirs = self._library_client
        if self._pool_place is not None and theirs.__dict__.keys().isdisjoint(names):
            return None
        return find_replaced_command(theirs, *names)

    def _can_call_client(self) -> bool:
        """Whether this lock can call the library's client, behind any wrapper, and get a reply."""
        return can_call(client_behind(self._library_client), is_async=self._client_class._is_async)

    def _check_place(self, place: Place[ClientT], client: ClientT) -> Check[None]:
        """Raises unless `client` sees the keys of the library's client."""
        method = self._wrapped_method()
        if method is None and not place.needs_check(client):
            # Another task has checked the place while this one waited for `check_mutex`.
            return
        if method is None and not self._can_call_client():
            is_same = not place.is_in_doubt
        else:
            theirs, key = self._library_client, self._key()
            try:
                is_same = yield from place.check(theirs, client, key, is_wrapped=bool(method))
            except Exception as error:
                if (outage := as_outage(self._library, error)) is None:
                    raise
                raise outage from error
        if is_same:
            return
        cause = f"has its own {method}, which changes the key, or " if method else ""
        raise self._invalid_argument(
            f"the Redis client {cause}does not write its keys to {client.server}, which its "
            "settings name; instead of select(3), write Redis(db=3) or end its URL in /3. After a "
            "change of its settings, call the pool's disconnect() and reset(). For a prefix, write "
            "lock_class=functools.partial(Lock, client=fencelock.connect(url, prefix=…))"
        )

    def _confirm(self, lease: LeaseBase, client: ClientT) -> Check[None]:
        """Raises if the library's client has changed server or database during a lease's wait."""
        place = self._find_place()
        if place.client._store != client._store:
            why = "the Redis client's settings have changed during the wait"
        elif not place.is_in_doubt:
            return
        else:
            yield from self._check_place(place, client)
            if lease._native.is_held():
                return
            why = "it has expired before the Redis client could show its database"
        raise self._library_error("ConnectionError", f"lock {self.name!r}: {why}; acquire it again")

    def _may_be_elsewhere(self, token: bytes) -> bool:
        """Whether a token's lock may have been missed because the Redis client writes elsewhere.

        That is possible if this process has no record of the acquire, and has not verified that the
        Redis client uses the server and database of its settings.
        """
        if self._has_explicit_client or self._find_holding(token) or self._wrapped_method():
            return False
        place = self._find_place()
        return place.needs_check(place.client)

    def _new_lock(
        self,
        client: Any,  # noqa: ANN401
        key: str,
        expiry: float,
        token: object,
        sleep: object,
    ) -> Any:  # noqa: ANN401
        """Returns a lock of `client` with this drop-in's expiry, token and polling interval."""
        chosen = None if token is None else self._to_bytes(token)
        pace = self._poll_interval(sleep)
        lock: LockBase[Any]
        if not self._renews:
            lock = client.lock(key, ttl=RENEWED_TTL, renew=False)
            try:
                lock._native = lock._native.for_drop_in(
                    expiry or math.inf, chosen, None, None, pace
                )
            except UnsupportedError:
                # Only Redis has locks without an expiry. On other servers, a renewed lock is the
                # closest.
                if expiry or chosen is not None:
                    raise
            else:
                return lock
        lock = client.lock(key, ttl=RENEWED_TTL)
        # The 0 is `outage`: with it, a short `blocking_timeout` doesn't cut off the first response.
        lock._native = lock._native.for_drop_in(None, None, 0, None, pace)
        return lock

    def _record_acquire(self, lease: LeaseBase, token: object) -> Literal[True]:
        """Records an acquire. The lease is kept only if the token alone can't manage the lock."""
        native = lease._native
        # A token can't release a lock on ZooKeeper.
        is_needed = lease._lock.renew or lease._lock._key[0].startswith("zookeeper")
        stored = native.owner_token().encode() if token is None else self._to_bytes(token)
        holding = Holding(stored, native.fence, lease._lock._client, lease if is_needed else None)
        if token is None:
            holdings.register(holding)
        self.local.holding, self.local.token = holding, stored
        if is_needed:
            native.has_reached_caller = True
        else:
            native.abandon()
        return True

    def _record_fake_acquire(self, is_held: bool) -> bool:
        if is_held:
            self.local.holding = Holding(self._to_bytes(self.local.token), next(_fake_fences))
        return is_held

    def _has_custom_script(self, action: str) -> bool:
        """Whether the program has replaced one of the library's scripts, in an object or class."""
        script_name, text_name = _SCRIPTS[action]
        script = getattr(self, script_name)
        text = getattr(script, "script", None)
        return script is not None and text != getattr(self._library_class(), text_name)

    def _runs_script(self, action: str, token: object) -> bool:
        """Whether to run `lua_<action>` instead of the engine. Waiters then have to poll."""
        is_own = (
            self._is_fake
            or self._has_custom_script(action)
            or (not self._has_explicit_client and self._replaced_command("evalsha"))
        )
        return bool(is_own) and not self._has_moved(token)

    def _reacquires_by_script(self, timeout: float) -> bool:
        """Whether `do_reacquire` runs the library's script instead of the engine."""
        # With a timeout of 0, the script of redis-py before 8.2 would delete the key.
        return self._is_fake or bool(timeout and self._runs_script("reacquire", self.local.token))

    def _can_read_key(self) -> bool:
        """Whether the library's own read of the key tells who holds the lock.

        A renewed lease outlasts the eviction of its key, which only fencelock's scripts rebuild.
        """
        is_renewed = self._renews and not self.timeout and not self._is_fake
        return not self._has_explicit_client and not is_renewed

    def _lease_fence(self) -> int | None:
        """Returns the fencing token of `local.token` if this process keeps its lease.

        ZooKeeper has no operations by token, so `owned` looks for this among the holders instead.
        """
        holding = self._find_holding(self._to_bytes(self.local.token))
        return None if holding is None or holding.native is None else holding.fence

    def _client_for(self, token: bytes) -> ClientT:
        """Returns the client for an action by token: a lock stays where it was taken."""
        current = self._explicit_client or self._find_place().client
        return self._former_client(token, current) or current

    def _may_be_lease(self) -> bool:
        """Whether the token may belong to a lease, rather than to a lock with a fixed expiry.

        The server caps a lease at its TTL, even after a script has extended it. So the caller first
        has the engine add 0 s, which turns a lease into a lock with a fixed expiry.
        """
        token = self._to_bytes(self.local.token)
        return (
            not self._is_fake and token.startswith(_TOKEN_PREFIX) and not self._find_holding(token)
        )

    def _reject_if_renewed(self) -> None:
        """Refuses to extend a renewed lock, as the library does for a key without an expiry."""
        holding = self._find_holding(self._to_bytes(self.local.token))
        if holding is not None and holding.is_renewed:
            raise self._no_expiry_error()

    def _no_expiry_error(self) -> Exception:
        why = f"lock {self.name!r}: can't extend it, as it has no timeout"
        return self._not_owned_error("extend", why)

    def _expiry_action(self, action: int, given: object) -> tuple[int, float]:
        """Returns the engine's action and time for an extension.

        As in redis-py 8.2, a new TTL of 0 or less does not end the lock. It only checks the token.
        """
        time = int(self._seconds(given, "additional_time") * 1000) / 1000
        return (action, time) if action == ADD or time > 0 else (CHECK, 0)

    def _check_extended(self, left: float | None) -> Literal[True]:
        """Raises unless an extension left the token with a lock that has an expiry."""
        if left == math.inf:
            raise self._no_expiry_error()
        return self._check_owned(left, "extend")

    def _check_owned(self, left: float | None, action: str) -> Literal[True]:
        """Raises `LockNotOwnedError` if an action found that the token holds no lock."""
        if left is None:
            why = f"lock {self.name!r}: can't {action} it, as it has expired or was released"
            raise self._not_owned_error(action, why)
        return True
