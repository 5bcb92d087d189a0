from __future__ import annotations
import contextlib
import math
import os
import threading
import warnings
from abc import ABCMeta
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, ClassVar, Final
from weakref import WeakValueDictionary, finalize
from fencelock._api._base import ClientBase, LeaseBase
from fencelock._arguments._signatures import read_signature
from fencelock._process import _forks
from fencelock._scopes._tracking import CallerId, current_caller
from fencelock.errors import FencelockError, InvalidArgumentError, NotHeldError, UnsupportedError, WouldDeadlockError
from fencelock.filelock import _holds, _system
from fencelock.filelock._holds import Hold
from fencelock.filelock._waits import Deadline, check_blocking, to_interval, to_seconds
UNSET: Final = -1
_singletons: WeakValueDictionary[tuple[type, str], BaseFileLock] = WeakValueDictionary()
_singleton_mutex = threading.RLock()

@_forks.after_fork
def _after_fork() -> None:
    ...

class _SingletonMeta(ABCMeta):
    if not TYPE_CHECKING:

        def __call__(cls, *args: Any, **options: Any) -> Any:
            ...

def _arguments(kind: type, args: tuple[object, ...], options: dict[str, object]) -> dict[str, Any]:
    ...

class State:

    def __init__(self, timeout: float, blocking: bool, poll_interval: float) -> None:
        self.timeout = timeout
        self.blocking = blocking
        self.poll_interval = poll_interval
        self.hold: Hold | None = None
        self.releasing_pid = 0
        'The id of the process in which a release is in progress; 0 for none.'
        self.mutexes: dict[int, Any] = {}

class _ThreadState(State, threading.local):
    pass

class BaseFileLock(metaclass=_SingletonMeta):
    _client_class: ClassVar[type[ClientBase]]
    _rival_description: ClassVar[str] = 'FileLock instance in this thread'

    def __init__(self, lock_file: str | os.PathLike[str], timeout: float=-1, mode: int=UNSET, thread_local: bool=True, *, blocking: bool=True, is_singleton: bool=False, poll_interval: float=0.05, lifetime: float | None=None, context_error_policy: str='chain', close_error_policy: str='default', fallback_to_soft: bool=True, preserve_lock_file: bool=False, on_acquired: Callable[[int], object] | None=None, client: ClientBase | None=None) -> None:
        """Creates the lock object, without opening the file."""
        self._holds: set[Hold] = set()
        finalize(self, _holds.free, self._holds, of_live_threads=True).atexit = False
        if context_error_policy != 'chain':
            raise InvalidArgumentError("context_error_policy must be 'chain'; leave it out")
        if close_error_policy not in ('default', 'suppress'):
            raise InvalidArgumentError("close_error_policy must be 'default' or 'suppress'")
        if client is not None and (not isinstance(client, self._client_class)):
            raise InvalidArgumentError(f'client must be a {self._client_class._display_name}')
        self._lock_file = os.fspath(lock_file)
        self._mode = _check_mode(mode)
        self._client = client
        self._state = (_ThreadState if thread_local else State)(to_seconds(timeout, 'timeout'), check_blocking(blocking), to_interval(poll_interval))
        self.is_singleton = is_singleton
        'Whether the constructor returns the same object for the same file.'
        self.lifetime = lifetime
        self.context_error_policy = context_error_policy
        "filelock's argument. It has no effect, as a release can't fail."
        self.close_error_policy = close_error_policy
        "filelock's argument. It has no effect, as a release can't fail."
        self.fallback_to_soft = fallback_to_soft
        "filelock's argument. It has no effect, as there is no `SoftFileLock`."
        self.preserve_lock_file = preserve_lock_file
        "filelock's argument. It has no effect, as the file is always kept."
        self.on_acquired = on_acquired
        "The function that gets the lock file's descriptor once the lock is held."

    @property
    def lock_file(self) -> str:
        ...

    @property
    def mode(self) -> int:
        ...

    @property
    def has_explicit_mode(self) -> bool:
        ...

    def is_thread_local(self) -> bool:
        ...

    @property
    def timeout(self) -> float:
        ...

    @timeout.setter
    def timeout(self, value: float | str) -> None:
        ...

    @property
    def blocking(self) -> bool:
        ...

    @blocking.setter
    def blocking(self, value: bool) -> None:
        ...

    @property
    def poll_interval(self) -> float:
        ...

    @poll_interval.setter
    def poll_interval(self, value: float) -> None:
        ...

    @property
    def lifetime(self) -> float | None:
        ...

    @lifetime.setter
    def lifetime(self, value: float | None) -> None:
        ...

    @property
    def lock_counter(self) -> int:
        ...

    @property
    def is_locked(self) -> bool:
        ...

    @property
    def fence(self) -> int:
        ...

    def _is_for(self, path: str) -> bool:
        ...

    def _get_mutex(self, kind: Callable[[], object]) -> Any:
        ...

    def _make_deadline(self, timeout: float | None, poll_interval: float | None, blocking: bool | None, cancel_check: Callable[[], bool] | None) -> Deadline:
        ...

    def _try_reenter(self) -> bool:
        ...

    def _prepare_path(self, deadline: Deadline) -> str:
        ...

    def _is_blocked_by_caller(self, caller_id: CallerId) -> bool:
        ...

    def _store_lock(self, name: str) -> Any:
        ...

    def _handle_store_error(self, error: FencelockError) -> None:
        ...

    def _try_lock_file(self, path: str, lease: LeaseBase | None) -> bool:
        ...

    def _decrement(self, force: bool) -> LeaseBase | None:
        ...

class _NotLockedError(NotHeldError, AttributeError):
    pass

class _NoStoreError(UnsupportedError, AttributeError):
    pass

def register_with_filelock(kind: type) -> None:
    ...

def _check_mode(mode: int) -> int | None:
    ...
