from __future__ import annotations
import hashlib
import itertools
import math
import sys
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, Literal, TypeVar
from fencelock import _servers
from fencelock._drop_in import holdings
from fencelock._options import shown
from fencelock._redis_clients import is_fake, is_mock, library_of
from fencelock._shared import ClientBase, LeaseBase
from fencelock.errors import FencelockError, InvalidArgumentError
if TYPE_CHECKING:
    from fencelock.client import Inspection
ClientT = TypeVar('ClientT', bound=ClientBase)
RENEWED_TTL: Final = 30.0
SHORT_WAIT: Final = 5.0
QUEUED_TTL: Final = 10.0
SHORTEST: Final = 0.05
LONGEST: Final = 86400.0
_ERRORS: Final = {'unavailable': 'ConnectionError', 'closed': 'ConnectionError', 'denied': 'AuthenticationError', 'lost': 'LockNotOwnedError', 'not_held': 'LockNotOwnedError', 'would_deadlock': 'LockError'}
_REPLACED: Final = ('acquire', 'do_release', 'do_extend', 'do_reacquire')
_fake_fences: Final = itertools.count(1)

class Base(Generic[ClientT]):
    _library: ClassVar[str]
    _kind: type[ClientT]
    _is_entering = False
    name: Any
    timeout: Any
    blocking: Any
    blocking_timeout: Any
    local: Any

    def __init__(self, *args: Any, client: ClientT | None=None, **options: Any) -> None:
        """Takes the arguments of the library's `Lock`, and `client`. Nothing is sent."""
        self._has_own_client = client is not None
        super().__init__(*args, **options)
        self._theirs = getattr(self, self._library)
        self._refuse_hidden_overrides()
        if client is not None and (not isinstance(client, self._kind)):
            raise self._refusal(f'client is of type {type(client).__name__}; give a {self._kind._title}')
        if client is None and (library := library_of(self._theirs)) != self._library:
            advice = f'use fencelock.{library}' if library else f'give one of {self._library}-py'
            raise self._refusal(f'the client is a {type(self._theirs).__name__}; {advice}')
        self._is_fake = client is None and is_fake(self._theirs)
        if not self._is_fake:
            self._client = client or self._shared_client()

    def register_scripts(self) -> None:
        ...

    def _refuse_hidden_overrides(self) -> None:
        ...

    def _shared_client(self) -> ClientT:
        ...

    @property
    def fence(self) -> int:
        ...

    def _refusal(self, text: str) -> InvalidArgumentError:
        ...

    def _error(self, kind: str, text: str) -> Exception:
        ...

    def _translated(self, error: FencelockError) -> Exception:
        ...

    def _not_owned(self, action: str) -> Exception:
        ...

    def _key(self) -> str:
        ...

    def _seconds(self, time: Any, what: str) -> float:
        ...

    def _ttl(self, time: float) -> float:
        ...

    def _timeout(self) -> float:
        ...

    def _plan(self, blocking: bool | None, blocking_timeout: object, token: object) -> tuple[float, bool, float | None]:
        ...

    def _queued_ttl(self, ttl: float, renew: bool) -> float:
        ...

    def _is_on_zookeeper(self) -> bool:
        ...

    def _keep(self, lease: LeaseBase | None) -> bool:
        ...

    def _keep_fake(self, is_held: bool) -> bool:
        ...

    def _our(self, token: object) -> str | None:
        ...

    def _extension(self, additional_time: object) -> float:
        ...

    def _extended(self, token: str, was_held: object) -> Literal[True]:
        ...

    def _is_owned(self, seen: Inspection) -> bool:
        ...

def remaining(seen: Inspection) -> float:
    ...

def _bytes(token: object) -> bytes:
    ...
