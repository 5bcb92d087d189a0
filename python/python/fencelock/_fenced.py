"""Commands that Redis runs only for a lock's holder, sent by the program's own Redis client."""

from collections.abc import Sequence
from typing import Any, ClassVar

from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._api._sets import LeasesBase
from fencelock._arguments._options import check_fence, check_str
from fencelock._redis._clients import RedisClient
from fencelock._redis._sending import Sender
from fencelock._secrets import hiding_passwords
from fencelock.errors import BackendError, InvalidArgumentError

type Word = str | bytes | bytearray | memoryview | int | float
type Command = Sequence[Word]
"""A tuple or a list of words, such as `("SET", "total", 5)`."""

SHA1, SOURCE = _native.fenced_script()


def check_lease(lease: object) -> _native.Lease:
    """Returns the engine's lease for a lease of either API, and raises for other values."""
    if isinstance(lease, LeasesBase):
        raise InvalidArgumentError(
            "the leases of several locks have no common fencing token; give the one lease that "
            "protects this resource, such as leases[0]"
        )
    if not isinstance(lease, LeaseBase):
        raise InvalidArgumentError(
            f"the lease is of type {type(lease).__name__}; give the lease of `with "
            "client.lock(name) as lease`, or leave it out and give fence="
        )
    return lease._native


class FencedBase:
    """The parts of both `Fenced` classes that never wait."""

    __slots__ = ("_fence", "_lease", "_leases", "_mark", "_name", "_sender")

    _is_async: ClassVar[bool]

    def __init__(
        self,
        client: RedisClient,
        lease: LeaseBase | LeasesBase[Any] | None,
        name: str | None,
        fence: int | None,
        mark: str | bytes | None,
    ) -> None:
        """Not for direct use: call `fenced`."""
        self._leases = lease if isinstance(lease, LeasesBase) else None
        self._lease = None if lease is None or self._leases is not None else check_lease(lease)
        if lease is not None and name is None and fence is None:
            if self._lease is not None:
                self._name, self._fence = self._lease.name, self._lease.fence
        elif lease is None and name is not None and fence is not None:
            self._name, self._fence = check_str(name, "the name"), check_fence(fence)
        else:
            raise InvalidArgumentError("give fenced() either a lease, or both name= and fence=")
        if mark is not None and not isinstance(mark, (str, bytes)):
            raise InvalidArgumentError(
                f"the mark is of type {type(mark).__name__}; give the name of a key beside the data"
            )
        self._sender = Sender(client, is_async=self._is_async)
        self._mark = self._sender.encode(mark) if isinstance(mark, str) else mark

    def _build_call(self, commands: tuple[Command, ...]) -> tuple[bytes, ...]:
        """Checks the lease, and returns the words that follow the script in `EVALSHA`."""
        lease, mark = self._lease, self._mark
        if self._sender.encoder is not None:
            commands = tuple(map(self._encode_command, commands))
        if self._leases is not None:
            self._leases.check()
            return self._leases._set._native.fenced_call(mark, commands)
        name = self._name if lease is None else lease.fenced_name(mark is not None)
        return _native.fenced_call(name, self._fence, mark, commands)

    def _encode_command(self, command: Command) -> Command:
        if not isinstance(command, (tuple, list)):
            # `fenced_call` has the error for this.
            return command
        return [self._sender.encode(word) if isinstance(word, str) else word for word in command]

    def _read_reply(self, reply: list[Any]) -> list[Any]:
        """Returns the replies of the commands, or raises the error that the status stands for."""
        status, replies = reply[0], reply[1:]
        if status == 1:
            return replies
        if status == 0 and self._lease is not None:
            self._lease.confirm()
        # For a set of leases, a refusal (status 0) has the key of the lost lock in place of the
        # replies. A negative status is the position of the command that failed.
        failure = reply[-status] if status < 0 else next(iter(replies), b"")
        if isinstance(failure, str):
            failure = failure.encode(errors="replace")
        try:
            if self._leases is None:
                _native.check_fenced_status(self._name, status, failure)
            else:
                self._leases._set._native.check_fenced_status(status, failure)
        except BackendError as error:
            error.replies = replies
            raise
        return replies

    @hiding_passwords
    def __repr__(self) -> str:
        """Shows the lock's name and the fence, or the size of the set."""
        module = "fencelock.aio" if self._is_async else "fencelock"
        if self._leases is not None:
            return f"<{module}.Fenced by {len(self._leases)} locks>"
        return f"<{module}.Fenced {self._name!r} fence={self._fence}>"


class Fenced(FencedBase):
    """Runs Redis commands only for the holder of one or more locks. `fenced` returns it.

    Threads may share it if they may share the Redis client.
    """

    __slots__ = ()

    _is_async = False

    def run(self, *commands: Command) -> list[Any]:
        """Checks the fencing token and runs the commands, in one atomic script.

        The call is never repeated, whatever the client's `retry` is. After a connection error or a
        timeout of the client, all commands may have run, or none.

        Args:
            commands: Each is a tuple or a list of up to 7,000 words: str, bytes, int or float.

        Returns:
            The server's reply to each command, such as `b"OK"`, an int, a list or None. Texts are
            str if the client has `decode_responses`. Lua rounds integers above 2^53.

        Raises:
            LockLostError: The lease was lost, or Redis refused the token. No command has run.
            NotHeldError: The lease was released.
            BackendError: A command failed. The others have run, and `replies` has all replies.
            InvalidArgumentError: A command is malformed, or can't run in a script, such as `BLPOP`.
            UnsupportedError: There is no mark, and the lock has `linger` or is not on Redis. Or the
                leases of `lock_all` can't be checked in one script: a mark is given, there are over
                500 locks, or they are in several cluster slots or on several servers.
            Exception: The Redis client's own errors.
        """
        call, sender = self._build_call(commands), self._sender
        try:
            return self._read_reply(sender.send("EVALSHA", SHA1, *call))
        except sender.no_script_error:
            pass
        return self._read_reply(sender.send("EVAL", SOURCE, *call))


def fenced(
    client: RedisClient,
    lease: LeaseBase | LeasesBase[Any] | None = None,
    mark: str | bytes | None = None,
    *,
    name: str | None = None,
    fence: int | None = None,
) -> Fenced:
    """Returns an object whose commands Redis runs only for the lock's holder.

    Args:
        client: A client or a cluster client of redis-py or valkey-py.
        lease: The lease to write under, or the `Leases` of `lock_all`. The commands then run only
            while every lease is still held, apart from those that the program has released.
        mark: A key that keeps the greatest fencing token. The commands then run unless a greater
            token has used that key, so the lock may be on any store. Reads must be fenced, too.
            By default, they run if the lease holds at that instant: the data must be in the lock's
            database, and in a cluster in its slot.
        name: With `fence`, in place of a lease: the lock's name, with the client's prefix.
        fence: The fencing token, for a process that has no lease.

    Raises:
        InvalidArgumentError: An argument can't be used. The client must not be a pipeline, nor have
            an `execute_command` of its own, which may add a prefix to keys.

    Examples:
        >>> import os, fencelock, redis
        >>> r = redis.Redis.from_url(os.environ["REDIS_URL"])
        >>> with r, fencelock.connect(r) as client, client.lock("cart-7") as lease:
        ...     fencelock.fenced(r, lease).run(("SET", "{cart-7}:n", 5), ("INCR", "{cart-7}:n"))
        [b'OK', 6]
    """
    return Fenced(client, lease, name, fence, mark)
