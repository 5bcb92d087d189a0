"""The exceptions: the same kinds in every language of fencelock.

Every exception is a `FencelockError`, and says what happened, to which lock, and what to do. Some
are also a built-in exception, such as `TimeoutError`.
"""

import enum
from functools import cached_property
from typing import Any, ClassVar

from fencelock import _native
from fencelock._inspection import Holder
from fencelock._secrets import hide_passwords

__all__ = [
    "AcquireCancelledError",
    "AcquireTimeoutError",
    "BackendError",
    "ClosedError",
    "DeniedError",
    "FencelockError",
    "InternalError",
    "InvalidArgumentError",
    "LockLostError",
    "LossReason",
    "NotHeldError",
    "UnavailableError",
    "UnsupportedError",
    "WouldDeadlockError",
]


class LossReason(enum.StrEnum):
    """Why a lease was lost."""

    EXPIRED = "expired"
    """The lease ended before it could be renewed."""
    REFUSED = "refused"
    """The server no longer has the lease: released by `force_release`, deleted or forgotten."""
    MAX_HOLD = "max_hold"
    """The lease was held for `max_hold`."""
    CLOSED = "closed"
    """The client was closed."""
    FORKED = "forked"
    """The process forked. The lease stays with the parent."""
    SESSION = "session"
    """The session with ZooKeeper ended."""
    FAILED_OVER = "failed_over"
    """Another server took over, and does not know of the lease."""


class FencelockError(Exception):
    """The base of every exception of fencelock.

    Attributes:
        code: The number of the kind, the same in every language.
        kind: The name of the kind, such as `"acquire_timeout"`.
        lock: The lock's name; None for an error without a lock.
        retryable: Whether the same call may succeed later.
        ambiguous: Whether the server may have executed the command although no response arrived.
        reason: Why the lease was lost; None for other errors.
        detail: What sets the error apart from others of its kind: `"no_permission"`,
            `"open_transaction"` or None.
    """

    code: ClassVar[int] = 0
    kind: ClassVar[str] = ""
    detail: str | None = None
    _outage_code: str | None = None

    def __init__(
        self,
        message: str = "",
        *,
        lock: str | None = None,
        retryable: bool = False,
        ambiguous: bool = False,
        reason: LossReason | None = None,
    ) -> None:
        """Creates an error. Tests may call this too."""
        super().__init__(message)
        self.lock = lock
        self.retryable = retryable
        self.ambiguous = ambiguous
        self.reason = reason

    def __str__(self) -> str:
        """Returns the message. A password in a name or an option is shown as `***`."""
        return hide_passwords(super().__str__())

    def __repr__(self) -> str:
        """Shows the class and the message, without password."""
        return hide_passwords(super().__repr__())


class AcquireTimeoutError(FencelockError, TimeoutError):
    """The wait timed out while another client still held the lock."""

    code = 1
    kind = "acquire_timeout"

    @cached_property
    def holder(self) -> Holder | None:
        """The lock's holder at the timeout; the first holder if there were several.

        None if the lock had just become free, or the server did not name the holder within 200 ms.
        Also None for a `WouldDeadlockError`, where the caller is the holder.
        """
        # The extension stores a tuple, as it must not run Python code while it makes an error.
        parts = vars(self).get("_holder_parts")
        return None if parts is None else Holder(*parts)


class WouldDeadlockError(FencelockError, RuntimeError):
    """The caller holds this lock already, and would wait for itself.

    In a transaction of Django, a stalled wait can raise it, too: see `Client.locked`.

    A wait with a time limit raises a subclass that is also an `AcquireTimeoutError`. Tracebacks
    show it as `WouldDeadlockTimeoutError`; catch either of its two bases.

    After the main thread has ended, a wait without a timeout raises it once the lease of an ended
    thread has blocked that wait for 20 s. The redis-py and `FileLock` drop-ins keep waiting, as the
    original libraries do, unless the former has `renew=True`, or the latter a store.
    """

    code = 2
    kind = "would_deadlock"


class WouldDeadlockTimeoutError(WouldDeadlockError, AcquireTimeoutError):
    """A `WouldDeadlockError` of a wait with a time limit, so also an `AcquireTimeoutError`."""


class NotHeldError(FencelockError):
    """There is nothing to release: never acquired, or released before."""

    code = 3
    kind = "not_held"


class LockLostError(FencelockError):
    """The lease ended while it was in use. `reason` says why."""

    code = 4
    kind = "lost"


class UnavailableError(FencelockError, ConnectionError):
    """The server can't be reached, or can't serve at the moment."""

    code = 5
    kind = "unavailable"


class DeniedError(FencelockError):
    """The server refused the password, the user or a command."""

    code = 6
    kind = "denied"


class AcquireCancelledError(FencelockError):
    """The caller gave up the wait."""

    code = 7
    kind = "cancelled"


class ClosedError(FencelockError):
    """The client was closed, or the interpreter is exiting."""

    code = 8
    kind = "closed"


class InvalidArgumentError(FencelockError, ValueError):
    """An argument, an option or the URL is wrong, or conflicts with what the server has."""

    code = 9
    kind = "invalid_argument"


class UnsupportedError(FencelockError):
    """This build or this server does not support the requested feature."""

    code = 10
    kind = "unsupported"


class BackendError(FencelockError):
    """The server responded with an error.

    Attributes:
        replies: After a failed command of `Fenced.run`, the reply to each command, with errors as
            text. Otherwise None.
    """

    code = 11
    kind = "backend"
    replies: list[Any] | None = None


class InternalError(FencelockError):
    """A bug in fencelock."""

    code = 12
    kind = "internal"


_native.use_errors(
    {cls.code: cls for cls in FencelockError.__subclasses__()},
    {reason.value: reason for reason in LossReason},
)
