"""The common part of `FileLock` and `AsyncFileLock`: everything except waiting."""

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
from fencelock.errors import (
    FencelockError,
    InvalidArgumentError,
    NotHeldError,
    UnsupportedError,
    WouldDeadlockError,
)
from fencelock.filelock import _holds, _system
from fencelock.filelock._holds import Hold
from fencelock.filelock._waits import Deadline, check_blocking, to_interval, to_seconds

UNSET: Final = -1
"""The mode that leaves a new file's permissions to the umask."""

_singletons: WeakValueDictionary[tuple[type, str], BaseFileLock] = WeakValueDictionary()
_singleton_mutex = threading.RLock()
"""Guards the creation of singletons."""


@_forks.after_fork
def _after_fork() -> None:
    global _singleton_mutex
    _singleton_mutex = threading.RLock()


class _SingletonMeta(ABCMeta):
    """A metaclass that returns one object for each path if `is_singleton` is set."""

    if not TYPE_CHECKING:  # Type checkers should take the signature from `__init__`.

        def __call__(cls, *args: Any, **options: Any) -> Any:  # noqa: ANN401
            if not options.get("is_singleton"):
                return super().__call__(*args, **options)
            given = _arguments(cls, args, options)
            key = cls, _holds.resolve(os.fspath(args[0] if args else options["lock_file"]))
            with _singleton_mutex:
                lock = _singletons.get(key)
                if lock is None or not lock._is_for(key[1]):
                    lock = super().__call__(*args, **options)
                    lock._init_arguments, _singletons[key] = given, lock
            if differing := [
                name for name in given if given[name] != lock._init_arguments.get(name)
            ]:
                lines = "".join(
                    f"\n\t{name} (existing lock has {lock._init_arguments.get(name)} but "
                    f"{given[name]} was passed)"
                    for name in differing
                )
                raise InvalidArgumentError(
                    "Singleton lock instances cannot be initialized with differing arguments\n"
                    f"Non-matching arguments: {lines}\n"
                    f"the singleton of {key[1]!r} exists with other values of "
                    f"{', '.join(differing)}; give the same arguments"
                )
            return lock


def _arguments(kind: type, args: tuple[object, ...], options: dict[str, object]) -> dict[str, Any]:
    """Returns all arguments of a constructor except the path, by their names."""
    bound = read_signature(kind.__init__).bind(None, *args, **options)  # type: ignore[misc]
    bound.apply_defaults()
    given = dict(list(bound.arguments.items())[1:])
    for name, parameter in bound.signature.parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:
            given |= given.pop(name)
        elif parameter.kind is parameter.VAR_POSITIONAL:
            given[name] = given[name][1:] if "lock_file" not in given else given[name]
    given.pop("lock_file", None)
    if "timeout" in given:
        seconds = to_seconds(given["timeout"], "timeout")
        given["timeout"] = seconds if 0 <= seconds < math.inf else -1.0
    return given


class State:
    """The part of a lock that each thread has for itself, if the lock is thread-local."""

    def __init__(self, timeout: float, blocking: bool, poll_interval: float) -> None:
        self.timeout = timeout
        self.blocking = blocking
        self.poll_interval = poll_interval
        self.hold: Hold | None = None
        self.releasing_pid = 0
        """The id of the process in which a release is in progress; 0 for none."""
        # The mutex that lets one caller at a time acquire; the others then share its hold. Keyed by
        # process id, as a forked child may have inherited a locked mutex.
        self.mutexes: dict[int, Any] = {}


class _ThreadState(State, threading.local):
    """A `State` with separate values for each thread."""


class BaseFileLock(metaclass=_SingletonMeta):
    """A reentrant lock on a file, as in filelock. It is released when it is garbage-collected.

    Args:
        lock_file: The file's path. The file and its folders are created, and never deleted.
        timeout: The longest wait in seconds; 0 makes one attempt. Default -1: no limit.
        mode: The permissions of a new file. Default: as the umask says.
        thread_local: Whether each thread acquires for itself. Otherwise threads share the hold.
        blocking: False makes one attempt.
        is_singleton: Whether all such calls for one path return the same object.
        poll_interval: The seconds between attempts while a holder outside the store has the file.
            Default 0.05.
        lifetime: Ignored with a warning, as in filelock's `FileLock`.
        context_error_policy: Only `"chain"`.
        close_error_policy: Only `"default"` or `"suppress"`.
        fallback_to_soft: There is no fallback. A file system without locks raises an `OSError`
            that is also a `NotImplementedError`.
        preserve_lock_file: Ignored: the file is always kept.
        on_acquired: A function that is called with the descriptor of the locked file.
        client: The client whose store provides the queue and the fencing tokens. Its errors are
            raised. In contrast, if the default store fails, only the file is locked.

    Raises:
        TypeError: An argument has a wrong type.
        ValueError: An argument can't be used.
    """

    _client_class: ClassVar[type[ClientBase]]
    _rival_description: ClassVar[str] = "FileLock instance in this thread"
    """filelock's words for another object of the caller. Programs look for its errors' texts."""

    def __init__(
        self,
        lock_file: str | os.PathLike[str],
        timeout: float = -1,
        mode: int = UNSET,
        thread_local: bool = True,
        *,
        blocking: bool = True,
        is_singleton: bool = False,
        poll_interval: float = 0.05,
        lifetime: float | None = None,
        context_error_policy: str = "chain",
        close_error_policy: str = "default",
        fallback_to_soft: bool = True,
        preserve_lock_file: bool = False,
        on_acquired: Callable[[int], object] | None = None,
        client: ClientBase | None = None,
    ) -> None:
        """Creates the lock object, without opening the file."""
        self._holds: set[Hold] = set()
        # Unlike `__del__`, a finalizer runs only when no other thread can get the singleton any
        # more.
        finalize(self, _holds.free, self._holds, of_live_threads=True).atexit = False
        if context_error_policy != "chain":
            raise InvalidArgumentError("context_error_policy must be 'chain'; leave it out")
        if close_error_policy not in ("default", "suppress"):
            raise InvalidArgumentError("close_error_policy must be 'default' or 'suppress'")
        if client is not None and not isinstance(client, self._client_class):
            raise InvalidArgumentError(f"client must be a {self._client_class._display_name}")
        self._lock_file = os.fspath(lock_file)
        self._mode = _check_mode(mode)
        self._client = client
        self._state = (_ThreadState if thread_local else State)(
            to_seconds(timeout, "timeout"), check_blocking(blocking), to_interval(poll_interval)
        )
        self.is_singleton = is_singleton
        """Whether the constructor returns the same object for the same file."""
        self.lifetime = lifetime
        self.context_error_policy = context_error_policy
        """filelock's argument. It has no effect, as a release can't fail."""
        self.close_error_policy = close_error_policy
        """filelock's argument. It has no effect, as a release can't fail."""
        self.fallback_to_soft = fallback_to_soft
        """filelock's argument. It has no effect, as there is no `SoftFileLock`."""
        self.preserve_lock_file = preserve_lock_file
        """filelock's argument. It has no effect, as the file is always kept."""
        self.on_acquired = on_acquired
        """The function that gets the lock file's descriptor once the lock is held."""

    @property
    def lock_file(self) -> str:
        """The path as it was given."""
        return self._lock_file

    @property
    def mode(self) -> int:
        """The permissions of a new file; 0o644 if they are left to the umask."""
        return 0o644 if self._mode is None else self._mode

    @property
    def has_explicit_mode(self) -> bool:
        """Whether a mode was given."""
        return self._mode is not None

    def is_thread_local(self) -> bool:
        """Whether each thread acquires for itself."""
        return isinstance(self._state, _ThreadState)

    @property
    def timeout(self) -> float:
        """The default timeout of `acquire` in seconds; negative for no limit."""
        return self._state.timeout

    @timeout.setter
    def timeout(self, value: float | str) -> None:
        self._state.timeout = to_seconds(
            float(value) if isinstance(value, str) else value, "timeout"
        )

    @property
    def blocking(self) -> bool:
        """Whether `acquire` waits by default."""
        return self._state.blocking

    @blocking.setter
    def blocking(self, value: bool) -> None:
        self._state.blocking = check_blocking(value)

    @property
    def poll_interval(self) -> float:
        """The seconds between attempts while a holder outside the store has the file."""
        return self._state.poll_interval

    @poll_interval.setter
    def poll_interval(self, value: float) -> None:
        self._state.poll_interval = to_interval(value)

    @property
    def lifetime(self) -> float | None:
        """Always None: the lock ends with its process, and never expires."""
        return None

    @lifetime.setter
    def lifetime(self, value: float | None) -> None:
        if value is not None:
            to_interval(value, "lifetime")
            warnings.warn("lifetime is ignored, as the lock ends with its process", stacklevel=2)

    @property
    def lock_counter(self) -> int:
        """How often the lock was acquired and not released. In a forked child, it begins at 0."""
        hold = self._state.hold
        return 0 if hold is None else hold.count

    @property
    def is_locked(self) -> bool:
        """Whether this object holds the lock; with `thread_local`, for the calling thread."""
        return self.lock_counter > 0

    @property
    def fence(self) -> int:
        """The fencing token, larger than that of every earlier holder in the same store.

        Raises:
            NotHeldError: The lock is not held.
            UnsupportedError: The store could not be used, so only the system's lock is held.
        """
        hold = self._state.hold
        if hold is None or not hold.count:
            raise _NotLockedError(f"lock {self._lock_file!r}: read its fence while it is held")
        if hold.lease is None:
            raise _NoStoreError(
                f"lock {self._lock_file!r}: it has no fencing token, as the store can't be used; "
                "set FENCELOCK_URL to a file: URL in a writable folder on a local disk"
            )
        return hold.lease.fence

    def _is_for(self, path: str) -> bool:
        """Whether this object locks `path`. A relative `lock_file` moves with `chdir`."""
        held = any(hold.path == path for hold in self._holds.copy())
        return held or _holds.resolve(self._lock_file) == path

    def _get_mutex(self, kind: Callable[[], object]) -> Any:  # noqa: ANN401 -- a mutex of this kind
        return self._state.mutexes.setdefault(os.getpid(), kind())

    def _make_deadline(
        self,
        timeout: float | None,
        poll_interval: float | None,
        blocking: bool | None,
        cancel_check: Callable[[], bool] | None,
    ) -> Deadline:
        limit = self.timeout if timeout is None else to_seconds(timeout, "timeout")
        pause = self.poll_interval if poll_interval is None else to_interval(poll_interval)
        waits = self.blocking if blocking is None else check_blocking(blocking)
        return Deadline(self._lock_file, limit if waits else 0, pause, cancel_check)

    def _try_reenter(self) -> bool:
        """Increments the count of a reentrant acquire. Returns False if the lock is not held."""
        hold = self._state.hold
        if hold is None or not hold.count:
            return False
        hold.count += 1
        return True

    def _prepare_path(self, deadline: Deadline) -> str:
        """Returns the resolved path to lock, and creates its directory.

        Raises:
            WouldDeadlockError: The caller would wait for itself, without a limit.
        """
        path = _holds.resolve(self._lock_file)
        hold = _holds.held.get(path)
        if (
            hold is not None
            and deadline.is_unbounded()
            and self._is_blocked_by_caller(hold.caller_id)
        ):
            raise WouldDeadlockError(
                f"Deadlock: lock '{self._lock_file}' is already held by a different "
                f"{self._rival_description}. Use is_singleton=True to enable reentrant locking "
                "across instances. Or use one object.",
                lock=_holds.lock_name(path),
            )
        folder = os.path.dirname(path)
        if folder and not os.path.isdir(folder):
            os.makedirs(folder, exist_ok=True)
        return path

    def _is_blocked_by_caller(self, caller_id: CallerId) -> bool:
        """Whether the holder `caller_id` can't run while the current caller waits."""
        return caller_id == current_caller()

    def _store_lock(self, name: str, deadline: Deadline) -> Any:  # noqa: ANN401 -- a `Lock`
        """Returns the lock of this name in the given client's store, or in the default store."""
        client: Any = self._client or _holds.default_client(self._client_class)
        retries = self._client is not None
        interval = deadline.poll_interval
        return _holds.as_drop_in(client.lock(name), retries=retries, poll_interval=interval)

    def _handle_store_error(self, error: FencelockError) -> None:
        """Logs a failure of the default store, which is optional. Raises any other error."""
        if self._client is not None or isinstance(error, WouldDeadlockError):
            raise error
        # The default store's client is closed only when the program ends, which is no failure.
        if error.kind != "closed":
            _holds.log_failure(error)

    def _try_lock_file(self, path: str, lease: LeaseBase | None) -> bool:
        """Locks the file, under a lease if there is one. Returns whether the lock is now held."""
        descriptor = _system.try_lock(path, self._mode)
        if descriptor is None:
            return False
        if lease is not None and not lease.is_held():
            # A later holder may have had the file meanwhile, and fencing tokens must not decrease.
            _system.unlock(descriptor)
            return False
        hold = self._state.hold = Hold(path, lease, descriptor, current_caller())
        self._holds.add(hold)
        if self.on_acquired is not None:
            try:
                self.on_acquired(descriptor)
            except BaseException:
                self._decrement(force=True)
                raise
        return True

    def _decrement(self, force: bool) -> LeaseBase | None:
        """Decrements the count. At zero, unlocks the file and returns the lease to release."""
        if force and self.is_thread_local():
            _holds.free(self._holds, of_live_threads=False)
        hold = self._state.hold
        if hold is None or not hold.count:
            return None
        if hold.count > 1 and not force:
            hold.count -= 1
            return None
        hold.unlock()
        self._state.hold = None
        self._holds.discard(hold)
        return hold.lease


class _NotLockedError(NotHeldError, AttributeError):
    """Also an `AttributeError`, as mocks and debuggers read every attribute of a lock."""


class _NoStoreError(UnsupportedError, AttributeError):
    """Also an `AttributeError`, as mocks and debuggers read every attribute of a lock."""


def register_with_filelock(kind: type) -> None:
    """Registers `kind` as a virtual subclass of filelock's class of that name, for `isinstance`."""
    with contextlib.suppress(ImportError):
        import filelock

        original = getattr(filelock, kind.__name__, None)
        if isinstance(original, ABCMeta):
            original.register(kind)


def _check_mode(mode: int) -> int | None:
    if isinstance(mode, bool) or not isinstance(mode, int):
        raise TypeError(f"mode must be an int, not {type(mode).__name__}")
    if mode == UNSET:
        return None
    if not 0 <= mode <= 0o777:
        raise InvalidArgumentError(f"mode={mode:#o} must be within 0o000-0o777")
    if mode & 0o600 != 0o600:
        raise InvalidArgumentError(f"mode={mode:#o} must grant the owner read and write")
    return mode
