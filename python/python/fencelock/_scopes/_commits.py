"""Keeps a database transaction from committing after its lease is known to be lost.

The transaction of a decorated function commits inside the call, so a check at the end of the call
would come too late. If the program has imported Django's ORM or SQLAlchemy, each of their commits
therefore checks the leases of the calls that it is in.
"""

from __future__ import annotations

from contextlib import suppress
from contextvars import ContextVar, Token
from typing import TYPE_CHECKING, Final, Self

from fencelock._scopes._tracking import is_in_event_loop
from fencelock.errors import LossReason, NotHeldError

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase

_guards: ContextVar[tuple[CommitGuard, ...]] = ContextVar("fencelock.commits", default=())

_GUARDS_AT_BEGIN: Final = "_fencelock_guards"
"""The attribute of a connection that has the blocks in which its open transaction has begun."""


class CommitGuard:
    """A `with` block in which commits fail after the loss of a lease.

    Threads and tasks inherit the guard with the block's context, until the block ends. If the block
    is cancelled, the transactions that threads have begun in it stay guarded: a loss cancels a
    coroutine, but not the thread that it waits for.

    Attributes:
        has_committed: Whether an ORM has begun a commit in the block.
    """

    __slots__ = ("_has_ended", "_is_cancelled", "_token", "has_committed", "lease")

    _token: Token[tuple[CommitGuard, ...]]

    def __init__(self, lease: LeaseBase) -> None:
        self.lease, self.has_committed = lease, False
        self._has_ended = self._is_cancelled = False

    def __enter__(self) -> Self:
        self._token = _guards.set((self, *_active_guards()))
        return self

    def __exit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        self._is_cancelled = raised is not None and not isinstance(raised, Exception)
        self._has_ended = True
        _guards.reset(self._token)


def _active_guards() -> list[CommitGuard]:
    return [guard for guard in _guards.get() if not guard._has_ended]


def check_not_lost(lease: LeaseBase) -> None:
    """Raises `LockLostError` for a lost lease, but not for one that was released or detached."""
    # A forked child has only inherited the context, and its transactions are its own.
    if not lease.is_held() and lease.lost_reason() is not LossReason.FORKED:
        with suppress(NotHeldError):
            lease.check()


def note_transaction(connection: object, *, is_open: bool) -> None:
    """Records that a transaction has begun or ended. The hooks of the ORMs call this."""
    vars(connection)[_GUARDS_AT_BEGIN] = _active_guards() if is_open and _guards.get() else ()


def before_commit(connection: object) -> None:
    """Raises `LockLostError` if the caller must not commit. The hooks of the ORMs call this."""
    if not ((at_begin := vars(connection).pop(_GUARDS_AT_BEGIN, ())) or _guards.get()):
        return
    cancelled = [guard for guard in at_begin if guard._is_cancelled]
    guards = _active_guards() + ([] if is_in_event_loop() else cancelled)
    for guard in guards:
        check_not_lost(guard.lease)
    for guard in guards:
        guard.has_committed = True
