from __future__ import annotations
import enum
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar
from fencelock import _native
if TYPE_CHECKING:
    from fencelock.client import Holder
__all__ = ['AcquireCancelledError', 'AcquireTimeoutError', 'BackendError', 'ClosedError', 'DeniedError', 'FencelockError', 'InternalError', 'InvalidArgumentError', 'LockLostError', 'LossReason', 'NotHeldError', 'UnavailableError', 'UnsupportedError', 'WouldDeadlockError']

class LossReason(enum.StrEnum):
    EXPIRED = 'expired'
    REFUSED = 'refused'
    MAX_HOLD = 'max_hold'
    CLOSED = 'closed'
    FORKED = 'forked'
    SESSION = 'session'
    FAILED_OVER = 'failed_over'

class FencelockError(Exception):
    code: ClassVar[int] = 0
    kind: ClassVar[str] = ''
    detail: str | None = None
    _outage_code: str | None = None

    def __init__(self, message: str='', *, lock: str | None=None, retryable: bool=False, ambiguous: bool=False, reason: LossReason | None=None) -> None:
        """Creates an error. Tests may call this too."""
        super().__init__(message)
        self.lock = lock
        self.retryable = retryable
        self.ambiguous = ambiguous
        self.reason = reason

class AcquireTimeoutError(FencelockError, TimeoutError):
    code = 1
    kind = 'acquire_timeout'

    @cached_property
    def holder(self) -> Holder | None:
        ...

class WouldDeadlockError(FencelockError, RuntimeError):
    code = 2
    kind = 'would_deadlock'

class WouldDeadlockTimeoutError(WouldDeadlockError, AcquireTimeoutError):
    pass

class NotHeldError(FencelockError):
    code = 3
    kind = 'not_held'

class LockLostError(FencelockError):
    code = 4
    kind = 'lost'

class UnavailableError(FencelockError, ConnectionError):
    code = 5
    kind = 'unavailable'

class DeniedError(FencelockError):
    code = 6
    kind = 'denied'

class AcquireCancelledError(FencelockError):
    code = 7
    kind = 'cancelled'

class ClosedError(FencelockError):
    code = 8
    kind = 'closed'

class InvalidArgumentError(FencelockError, ValueError):
    code = 9
    kind = 'invalid_argument'

class UnsupportedError(FencelockError):
    code = 10
    kind = 'unsupported'

class BackendError(FencelockError):
    code = 11
    kind = 'backend'
    replies: list[Any] | None = None

class InternalError(FencelockError):
    code = 12
    kind = 'internal'
_native.use_errors({cls.code: cls for cls in FencelockError.__subclasses__()}, {reason.value: reason for reason in LossReason})
