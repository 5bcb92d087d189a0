"""Keeps the place of a Redis client's locks: its server and its database.

The client's settings name that place, but `select()`, a patched library or a proxy can lead the
client elsewhere. Old and migrated processes would then hold a lock together. So the first lock is
read back through the client. Only if that fails does a probe look for the client's real place.

A selected database belongs to one connection, which a fork, a timeout or the pool may replace at
any time. So after a `SELECT`, a client is checked at each acquire.
"""

from __future__ import annotations

import enum
import functools
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Generic, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

from fencelock._api import _servers
from fencelock._api._base import ClientBase
from fencelock._arguments._warnings import warn_once
from fencelock._redis._calls import NO_REPLY, Call, can_call
from fencelock._redis._clients import (
    Server,
    client_behind,
    read_server,
    summarize_settings,
    unwrapped_library,
)
from fencelock._redis._probes import Check, Probe, Search, compare_keys, is_token

ClientT = TypeVar("ClientT", bound=ClientBase)

MAX_FAILED_CHECKS: Final = 3
"""How many checks may end without a result before a client's settings are trusted."""

MAX_MOVES: Final = 2
"""How often one acquire follows its client: into a selected database, and out of it again."""


class Reading(enum.Enum):
    """What the Redis client's read of a new lock has shown."""

    ACCEPTED = enum.auto()
    """It has seen the lock, or there is no sign against the place."""
    MISSED = enum.auto()
    """It may be elsewhere, which only a probe can tell."""
    OVERDUE = enum.auto()
    """It is busy, and the wait for it has used some of the lock's time."""


class _Read(NamedTuple):
    """The Redis client's read of a lock that the engine has taken."""

    call: Call
    token: bytes
    client: ClientBase


class Place(Generic[ClientT]):
    """Where the drop-ins lock for one pool, cluster or single connection.

    Attributes:
        client: The shared client that takes the locks.
        is_settled: Whether no further check is needed.
        has_new_selection: Whether the program has sent `SELECT` since the last search.
        turns: The event loop and its lock, under which tasks check one after the other.
        watched_callbacks: The response callbacks of the Redis client that was last seen.
    """

    def __init__(self, client_class: type[ClientT], source: object, *, can_check: bool) -> None:
        self._client_class, self._can_check = client_class, can_check
        self._summary = summarize_settings(source)
        # A client with a provider lives only as long as its `Server`.
        self._server = _servers.server_of(source)
        self._selected_server: Server | None = None
        self._selected: int | None = None
        # The last selected database. Some of a pool's connections may still be in it.
        self._last_selected: int | None = None
        # The clients for the place that the settings name, and for the one before their change.
        self.client = self._named = self._client_of(self._server)
        self._former: ClientT | None = None
        self._read: _Read | None = None
        self._last_call: Call | None = None
        self._late_question: Call | None = None
        self._has_selected = self.has_new_selection = False
        self.turns: tuple[object, Any] = (None, None)
        self.watched_callbacks: object = None
        self._unsettle()

    @property
    def named_server(self) -> str:
        """The server and the database that the Redis client's settings name."""
        return self._named.server

    @property
    def is_unchecked(self) -> bool:
        """Whether only the Redis client's settings speak for this place."""
        return not self.is_settled and not self.depends_on_connection()

    def note_selection(self) -> None:
        """Records a `SELECT` on one of the connections, which any later command may take."""
        self._has_selected = self.has_new_selection = self._can_check
        self._unsettle()

    def _unsettle(self) -> None:
        """Makes the next acquire check the place."""
        self.is_settled = not self._can_check
        self._failed_checks = 0
        self._has_missed_lock = False
        self._read = self._former = self._late_question = None

    def follow_settings(self, source: object) -> None:
        """Follows a change of the address, the database or the login in the client's settings."""
        summary = summarize_settings(source)
        if summary == self._summary:
            return
        server = _servers.server_of(source)
        named = self._client_of(server)
        if named._store != self._named._store:
            self._unsettle()
            self._former, self._selected, self.client = self.client, None, named
        elif self._selected is not None:
            self._selected_server, self.client = self._in_database(source, self._selected)
        elif self.client is self._named:
            self.client = named
        self._server, self._named, self._summary = server, named, summary

    def _client_of(self, server: Server) -> ClientT:
        return _servers.shared_client(self._client_class, server, is_permanent=False)

    def _in_database(self, source: object, database: int) -> tuple[Server, ClientT]:
        server = _servers.without_plain_provider(read_server(source, database=database))
        return server, self._client_of(server)

    def read_back(self, theirs: object, name: object, token: bytes, limit: float) -> Check[Reading]:
        """Reads a lock that `client` has just got through the Redis client.

        `limit` is how many seconds the caller can spare. If the place is in doubt, a hurry would
        risk two holders, so the limit is ignored.
        """
        if self.is_settled or self._is_blocked():
            return Reading.ACCEPTED
        read, taker = self._read, self.client
        is_own = read is None or not read.call.is_pending or read.client is not taker
        if read is None or is_own:
            read = self._read = _Read(Call(theirs, "get", name), token, taker)
            self._last_call = read.call
        is_in_doubt = self._has_missed_lock or self.depends_on_connection()
        read.call.limit = math.inf if is_in_doubt else limit
        yield read.call
        if read.call.is_overdue or read.call.reply is NO_REPLY:
            if is_own:
                self._ask_late_if_overdue(theirs, read.call)
                self._count_failed_check()
            if read.call.is_overdue:
                return Reading.OVERDUE
            # A failed read may have cost the client the connection that led to this place.
            return Reading.MISSED if self.depends_on_connection() else Reading.ACCEPTED
        self._has_missed_lock = not is_token(read.call.reply, read.token)
        if self._has_missed_lock:
            return Reading.MISSED
        # Another thread may have changed the client's settings, or selected a database, meanwhile.
        if self._read is read and taker._store == self.client._store:
            self._accept_proof(read.call)
        return Reading.ACCEPTED

    def _accept_proof(self, call: Call) -> None:
        """Settles at the current place, where a call of the Redis client has arrived."""
        if call.may_lack_prefix:
            self._count_failed_check()
        else:
            self._settle_at(self.client)

    def _ask_late_if_overdue(self, theirs: object, call: Call) -> None:
        """Queues a question for a busy client's database, as a late read may find no lock."""
        if call.is_overdue:
            self._last_call = self._late_question = Call(theirs, "client_info")
            self._late_question.is_overdue = True

    def follow_late_answer(self, source: object) -> None:
        """Moves to the database that a busy Redis client has reported since the last acquire."""
        question, former = self._late_question, self.client.server
        if question is None or question.is_pending:
            return
        self._late_question = None
        if self._follow_database(source, _database_in(question)):
            warn_once(
                f"the Redis client was too busy for a check, so locks were taken in {former}, "
                f"although it uses {self.client.server}; set the database in the client's settings"
            )

    def _follow_database(self, source: object, database: int | None) -> bool:
        """Moves to a database that the server has reported, and returns whether it is another."""
        # A database's number says nothing about a server from before a change of the settings.
        if database is None or self._former is not None:
            return False
        server, client = self._in_database(source, database)
        if is_other := client._store != self.client._store:
            self._select(database, server, client)
        return is_other

    def locate(self, theirs: object, source: object, name: str) -> Check[bool]:
        """Finds the place by a probe, and moves there. Returns False if it is an unknown one."""
        if self.is_settled or self._is_blocked():
            return True
        self.has_new_selection = False
        probe, tried = Probe.beside(name), self.client
        write = self._last_call = probe.write(theirs)
        is_same = yield from compare_keys(theirs, tried, probe, write)
        if is_same is None:
            yield from self._locate_without_probe(theirs, source, write)
        elif is_same:
            self.client = tried
            self._accept_proof(write)
        if is_same is not False:
            return True
        for known in (self._named, self._former):
            if known is not None and known is not tried and (yield Search(known, probe)):
                self._selected = None
                self._settle_at(known)
                return True
        # In a pool, the probe and this question may take connections with different databases.
        for database in ((yield from _ask_for_database(theirs)), self._last_selected):
            if database is not None:
                server, client = self._in_database(source, database)
                if (yield Search(client, probe)):
                    self._select(database, server, client)
                    return True
        yield probe.call(theirs, "delete")
        return False

    def _locate_without_probe(self, theirs: object, source: object, write: Call) -> Check[None]:
        """Handles a probe that has proved nothing, as under an ACL that allows only exact names."""
        if write.reply is not NO_REPLY or write.is_overdue:
            self._ask_late_if_overdue(theirs, write)
            # A reply without an effect comes from a mock, which needs no warning.
            self._count_failed_check(warns=write.reply is NO_REPLY)
            return
        if self._follow_database(source, (yield from _ask_for_database(theirs))):
            return
        if self._has_missed_lock:
            warn_once(
                f"the Redis client did not see a lock in {self.client.server}, and could not write "
                "a key to find out why; the locks are taken there, so make sure that the old "
                "library locks there, too"
            )
        self._count_failed_check()

    def _select(self, database: int, server: Server, client: ClientT) -> None:
        # A thread that no longer finds the place unchecked must already find the new client.
        self.client = client
        self._selected_server, self._selected, self._former = server, database, None
        self._has_missed_lock = False
        if client._store != self._named._store:
            self._has_selected, self._last_selected = True, database
        self._settle_at(client)

    def _is_blocked(self) -> bool:
        """Whether the Redis client still owes an overdue reply. A new call would wait, too."""
        call = self._last_call
        return call is not None and call.is_overdue and call.is_pending

    def depends_on_connection(self) -> bool:
        """Whether the Redis client's next connection may lead to another place.

        That is so after `select()`, and while a pool uses connections from before a change of its
        settings.
        """
        return self._has_selected or self.client._store != self._named._store

    def _settle_at(self, client: ClientT) -> None:
        self.client, self._late_question = client, None
        self.is_settled = not self.depends_on_connection()
        if self.is_settled:
            self._former = self._read = None

    def _count_failed_check(self, *, warns: bool = True) -> None:
        self._failed_checks += 1
        if self._failed_checks < MAX_FAILED_CHECKS:
            return
        self.is_settled = not self.depends_on_connection()
        if warns:
            warn_once(
                f"the Redis client did not answer the check that it uses {self.client.server}; "
                "the locks are taken there, so make sure that the old library locks there, too"
            )


def _ask_for_database(theirs: object) -> Check[int | None]:
    """Asks the server which database a connection of the Redis client has selected."""
    yield (info := Call(theirs, "client_info"))
    return _database_in(info)


def _database_in(info: Call) -> int | None:
    database = info.reply.get("db") if isinstance(info.reply, dict) else None
    return database if isinstance(database, int) else None


_Places = dict[tuple[type, type], Place[Any]]

_places: WeakKeyDictionary[object, _Places] = WeakKeyDictionary()
"""The places by the owner of the connections, and then by the classes of both clients."""


class _SelectCallback:
    """Stands in for a client's callback for the reply to `SELECT`, which no setting records."""

    __slots__ = ("_original", "_places")

    def __init__(self, original: Callable[..., object] | None, places: _Places) -> None:
        self._original: Callable[..., object] | None = original
        if isinstance(original, _SelectCallback):
            self._original = original._original
        self._places = places

    def __call__(self, reply: object, **options: object) -> object:
        _note_selection(self._places)
        return reply if self._original is None else self._original(reply, **options)

    def __deepcopy__(self, memo: object) -> _SelectCallback:
        """Is not copied, like the function that it stands in for."""
        return self


def _note_selection(places: _Places) -> None:
    for place in list(places.values()):
        place.note_selection()


@functools.cache
def _watch_select(home: Any) -> None:  # noqa: ANN401
    """Wraps the library's `select`, as a pool doesn't know the clients that share it."""
    original = home.select

    @functools.wraps(original)
    def select(self: object, *args: object, **options: object) -> object:
        for owner in (self, getattr(self, "connection_pool", self)):
            # An object of a subclass may be unhashable.
            with suppress(TypeError):
                _note_selection(_places.get(owner, {}))
        return original(self, *args, **options)

    home.select = select


def known_of_pool(client_class: type[ClientT], theirs: Any) -> Place[ClientT] | None:  # noqa: ANN401
    """Returns the place that the pool of an unwrapped client has already, if it uses that pool."""
    fields = theirs.__dict__
    pool = fields.get("connection_pool")
    if pool is None or fields.get("connection") or fields.get("single_connection_client"):
        return None
    places = _places.get(pool)
    if places is None or (place := places.get((client_class, type(theirs)))) is None:
        return None
    if fields.get("response_callbacks") is not place.watched_callbacks:
        _watch_replies(theirs, place, places)
    return place


def _watch_replies(theirs: object, place: Place[Any], places: _Places) -> None:
    callbacks = place.watched_callbacks = getattr(theirs, "__dict__", {}).get("response_callbacks")
    if isinstance(callbacks, dict):
        callbacks["SELECT"] = _SelectCallback(callbacks.get("SELECT"), places)


def find(client_class: type[ClientT], theirs: Any) -> Place[ClientT]:  # noqa: ANN401
    """Returns the place of a Redis client, which may be behind a wrapper. It does no I/O.

    Raises:
        InvalidArgumentError: A setting can't be read.
    """
    if unwrapped_library(theirs) is None:
        theirs = client_behind(theirs)
    # The pool is read, as `connect` refuses a client with its own `execute_command`.
    source, fields = getattr(theirs, "connection_pool", theirs), getattr(theirs, "__dict__", {})
    owner = source if fields.get("connection") is None else theirs
    try:
        places = _places[owner]
    except KeyError:
        places = _places.setdefault(owner, {})
    kinds = client_class, type(theirs)
    if kinds in places:
        place = places[kinds]
        place.follow_settings(source)
    else:
        can_check = can_call(theirs, is_async=client_class._is_async)
        place = places.setdefault(kinds, Place(client_class, source, can_check=can_check))
        for kind in type(theirs).__mro__:
            if "select" in vars(kind) and kind.__module__.endswith(".commands.core"):
                _watch_select(kind)
    if fields.get("response_callbacks") is not place.watched_callbacks:
        _watch_replies(theirs, place, places)
    return place
