"""Tracks the *place* of a Redis client: the server and the database that its settings name.

`select()`, a patched library or a wrapper can make the client write its keys elsewhere. A process
with the library's own lock and one with the drop-in could then both hold a lock. So the client
writes a probe key before the first acquire, and is refused if fencelock can't see that key.

A selected database belongs to one connection, which a fork, a timeout or the pool may replace at
any time. So after a `SELECT`, a client is checked at each acquire.
"""

from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary, ref

from fencelock import _native
from fencelock._api import _servers
from fencelock._api._base import ClientBase
from fencelock._redis._clients import Server, client_behind, summarize_settings, unwrapped_library
from fencelock._redis._probes import Check, Keys, compare_databases, compare_keys


class Place[ClientT: ClientBase]:
    """The server and database on which the drop-ins take the locks of a Redis client.

    Redis clients of one class that share a pool also share a `Place`. A cluster client, or a client
    with a dedicated connection, has its own.

    Attributes:
        is_in_doubt: Whether each acquire must first check that the Redis client writes its keys
            here, as the program has sent `SELECT`, or an earlier check has failed.
        check_mutex: An event loop, and the `asyncio.Lock` that lets only one of its tasks check
            this place at a time.
        watched_callbacks: The `response_callbacks` of the Redis client that was last seen, which
            are already wrapped to notice a `SELECT`.
    """

    def __init__(self, client_class: type[ClientT], source: object, their_class: type) -> None:
        self._client_class = client_class
        self._their_class = their_class
        self._summary = summarize_settings(source)
        self._server = _servers.server_of(source)
        self._client = ref(self._share(self._server))
        self._checked: object = None
        self._is_new = True
        self.is_in_doubt = False
        self.check_mutex: tuple[object, Any] = (None, None)
        self.watched_callbacks: object = None

    def _share(self, server: Server) -> ClientT:
        return _servers.shared_client(self._client_class, server, is_permanent=False)

    @property
    def client(self) -> ClientT:
        """The shared client that takes the locks.

        The reference is weak, as the place of a closed pool lasts until a full garbage collection,
        and would keep the client connected until then.
        """
        if (client := self._client()) is None:
            client = self._share(self._server)
            self._client = ref(client)
        return client

    def follow_settings(self, source: object) -> None:
        """Switches to another shared client if the address, database or login has changed."""
        summary = summarize_settings(source)
        if summary != self._summary:
            server = _servers.server_of(source)
            self._client = ref(self._share(server))
            self._server = server
            self._summary = summary

    def _subject(self, client: ClientT) -> object:
        """Returns the values that a passed check depends on. If they change, it is repeated.

        They are the store of `client`, and `set` and `execute_command` of the Redis client's class,
        which a program may patch so that they change its keys.
        """
        kind = self._their_class
        return client._store, getattr(kind, "set", None), getattr(kind, "execute_command", None)

    def needs_check(self, client: ClientT) -> bool:
        """Whether `check` must run before the next acquire by `client`, this place's client."""
        return self.is_in_doubt or self._checked != self._subject(client)

    def check(self, theirs: object, client: ClientT, name: str, *, is_wrapped: bool) -> Check[bool]:
        """Returns whether `client` sees the keys that the Redis client `theirs` writes.

        A Redis client that can't be checked passes, unless `is_in_doubt` is set. A wrapped client
        is checked at each acquire, as the prefix that it adds may depend on the request.
        """
        subject = self._subject(client)
        if self._is_new:
            self._is_new = False
            # Connect while the Redis client writes. The probe reports a failure. The variable keeps
            # the operation from being cancelled until this check ends.
            _connecting = client._native.begin_connect(_native.Port(), 0)
        keys = yield from compare_keys(theirs, client, name)
        if keys in (Keys.SAME, Keys.DIFFERENT):
            is_same = keys is Keys.SAME
        else:
            answer = yield from compare_databases(theirs)
            is_same = not self.is_in_doubt if answer is None else answer
        if not is_wrapped:
            if not is_same:
                # Check every acquire from now on, as one that passes may have used another
                # connection of the pool.
                self.is_in_doubt = True
            elif keys is not Keys.UNPROVEN:
                self._checked = subject
        return is_same


_Places = dict[tuple[type, type], Place[Any]]

_places: WeakKeyDictionary[object, _Places] = WeakKeyDictionary()
"""All places, by the owner of the connections: a pool, a cluster or a single-connection client.

The inner key is the class of fencelock's client and the class of the Redis client.
"""


class _SelectCallback:
    """Notices a `SELECT`, which changes no setting, as a client's callback for that reply.

    Only the clients that are given to a drop-in get it. The library's classes stay as they are.
    """

    __slots__ = ("_original", "_places")

    def __init__(self, original: Callable[..., object] | None, places: _Places) -> None:
        self._original: Any = original._original if type(original) is _SelectCallback else original
        self._places = places

    def __call__(self, reply: object, **options: object) -> object:
        for place in list(self._places.values()):
            place.is_in_doubt = True
        return reply if self._original is None else self._original(reply, **options)

    def __deepcopy__(self, memo: object) -> _SelectCallback:
        """Returns this object: `deepcopy` doesn't copy a plain callback function either."""
        return self


def known_of_pool[ClientT: ClientBase](
    client_class: type[ClientT],
    theirs: Any,  # noqa: ANN401
) -> Place[ClientT] | None:
    """Returns the place of an unwrapped client if its pool has one already; otherwise None.

    A client that has a connection of its own does not use the place of its pool.
    """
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


def find[ClientT: ClientBase](client_class: type[ClientT], theirs: Any) -> Place[ClientT]:  # noqa: ANN401
    """Returns the place of a Redis client, which may be behind a wrapper. It does no I/O.

    Raises:
        InvalidArgumentError: A setting can't be read.
    """
    if unwrapped_library(theirs) is None:
        theirs = client_behind(theirs)
    # A drop-in must accept a client that overrides `execute_command`, which `connect` refuses. So
    # read the settings from the client's pool.
    source, fields = getattr(theirs, "connection_pool", theirs), getattr(theirs, "__dict__", {})
    owner = source if fields.get("connection") is None else theirs
    places = _places.get(owner) or _places.setdefault(owner, {})
    kinds = client_class, type(theirs)
    if kinds in places:
        place = places[kinds]
        place.follow_settings(source)
    else:
        place = places.setdefault(kinds, Place(client_class, source, type(theirs)))
    if fields.get("response_callbacks") is not place.watched_callbacks:
        _watch_replies(theirs, place, places)
    return place
