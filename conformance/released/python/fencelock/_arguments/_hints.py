from __future__ import annotations
import functools
from collections.abc import Callable, Mapping
from typing import Final, NoReturn, Self, TypeVar, cast
from fencelock._arguments._warnings import warn_once
from fencelock.errors import InvalidArgumentError
ClassT = TypeVar('ClassT', bound=type)
DecoratorT = TypeVar('DecoratorT', bound=Callable[..., object])

class Hint:

    def __init__(self, hint: str, *, is_listed: bool=False) -> None:
        self._hint = hint
        self._is_listed = is_listed

    def __get__(self, instance: object, owner: type | None=None) -> Self:
        ...

def sync_only(cls: str, *, is_listed: bool=False) -> Hint:
    ...

def async_only(cls: str) -> Hint:
    ...

class _Decorator:

    def __init__(self, decorate: Callable[..., object], misuse: str, truth_warning: str | None) -> None:
        functools.update_wrapper(self, decorate)
        self._decorate, self._misuse, self._truth_warning = (decorate, misuse, truth_warning)

    def __call__(self, /, *args: object, **kwargs: object) -> object:
        ...

    def _refuse(self, *_arguments: object) -> NoReturn:
        ...

    def __bool__(self) -> bool:
        ...
    __enter__ = __exit__ = __aenter__ = __aexit__ = __await__ = _refuse

def as_decorator(decorate: DecoratorT, misuse: str, *, truth_warning: str | None=None) -> DecoratorT:
    ...
_SLEEP_HINT = "leave it out: waiters don't poll, as the server notifies the first one in the queue"
_RAISE_ON_RELEASE_ERROR_HINT = 'leave it out: a `with` whose lease was lost always raises LockLostError'
USE_LOCKED: Final = 'for a lock for each argument, write @client.locked(…), not @client.lock(…), and as that renames the lock, first stop all programs that use it'
CLIENT_LOCK: Final = {'timeout': 'in redis-py the TTL: give ttl for how long a lease lasts, and acquire(timeout=...) for how long to wait', 'blocking_timeout': 'give acquire(timeout=...)', 'blocking': 'use try_acquire() for one attempt', 'sleep': _SLEEP_HINT, 'thread_local': 'leave it out: every thread that has the lease may release it', 'raise_on_release_error': _RAISE_ON_RELEASE_ERROR_HINT, 'lock_class': 'leave it out', 'until_commit': 'only the synchronous client.locked and LockedTask have it: use one of them, or leave it out, and take the lock around the outermost transaction, as an atomic() inside another one or under ATOMIC_REQUESTS commits nothing'}
LOCK_ACQUIRE: Final = {'blocking': 'use try_acquire() for one attempt', 'blocking_timeout': 'give timeout for how long to wait', 'sleep': _SLEEP_HINT, 'token': 'leave it out: each lease makes its own', 'confirm_release': 'write client.lock(name, confirm_release=False)'}
DISTRIBUTED_LOCK: Final = {'timeout': 'in redis-py the TTL: give ttl for how long a crashed holder blocks others, and blocking_timeout for how long to wait', 'blocking': 'use acquire(blocking=False) for one attempt', 'sleep': _SLEEP_HINT, 'raise_on_release_error': _RAISE_ON_RELEASE_ERROR_HINT, 'shared': 'use fencelock.connect(url).lock(name, shared=True)', 'slots': 'use fencelock.connect(url).lock(name, slots=count)', 'linger': 'use fencelock.connect(url).lock(name, linger=seconds)', 'confirm_release': 'use fencelock.connect(url).lock(name, confirm_release=False)'}
EXTEND: Final = {'extend': "leave extend() out: the lease is renewed in the background until it is released, and the ttl says how long it outlives a crash. With renew=False, call the lease's renew() instead, within each ttl"}
LEASE_ATTRIBUTES: Final = ('check', 'fence', 'is_held', 'lost_reason', 'release', 'remaining')
NOT_IN_LOCK: Final = EXTEND | {'locked': 'read client.inspect(name).holders, which is empty if the lock is free', 'owned': 'call is_held() of the lease that acquire() returns', 'reacquire': 'the lease is renewed in the background; its renew() does so at once'}
for _name in LEASE_ATTRIBUTES:
    NOT_IN_LOCK[_name] = f'{_name!r} belongs to the lease that acquire() returns: write `lease = lock.acquire()` and `lease.{_name}`, or `with lock as lease:`'

class HintedMeta(type):

    def __dir__(cls) -> list[str]:
        ...

def attribute_error(instance: object, name: str, hints: Mapping[str, str]) -> AttributeError:
    ...

def with_hints(hints: Mapping[str, str]) -> Callable[[ClassT], ClassT]:
    ...

def reject_keywords(call: str, lock: object, given: Mapping[str, object], known: Mapping[str, str]) -> None:
    ...
