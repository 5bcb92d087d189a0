from __future__ import annotations
import dataclasses
import functools
import itertools
import math
import os
import sys
from typing import Any, ClassVar, Final, Generic, Literal, TypeVar
from fencelock._api import _servers
from fencelock._api._base import ClientBase, LeaseBase, LockBase
from fencelock._arguments._options import check_bool, short_repr
from fencelock._drop_in import holdings
from fencelock._drop_in.holdings import Holding
from fencelock._drop_in.refusals import OOM_TEXT, make_refusal
from fencelock._redis._clients import find_replaced_command, is_fake, is_mock, library_behind, source_of, unwrap_mock
from fencelock.errors import FencelockError, InvalidArgumentError, UnsupportedError
ClientT = TypeVar('ClientT', bound=ClientBase)
LockT = TypeVar('LockT', bound=LockBase[Any])
RENEWED_TTL: Final = 30.0
CHECK, RELEASE, SET, ADD, REPLACE = (0, 1, 2, 3, 6)
PROBE_EXPIRY_MS: Final = 60000
_TOKEN_PREFIX: Final = b'fl1-'
_SCRIPTS: Final = {action: (f'lua_{action}', f'LUA_{action.upper()}_SCRIPT') for action in ('release', 'extend', 'reacquire')}
_ERRORS: Final = {'unavailable': 'ConnectionError', 'closed': 'ConnectionError', 'denied': 'AuthenticationError', 'would_deadlock': 'LockError'}
_REPLACED_METHODS: Final = ('acquire', 'do_release', 'do_extend', 'do_reacquire')
_fake_fences: Final = itertools.count(1)

@functools.lru_cache(maxsize=64)
def _classes_after_mixin(lock_class: type, library: str) -> tuple[type, ...]:
    ...

class DropInBase(Generic[ClientT]):
    _library: ClassVar[str]
    _lock_module: ClassVar[str]
    _client_class: type[ClientT]
    name: Any
    timeout: Any
    blocking: Any
    blocking_timeout: Any
    local: Any

    def __init__(self, *args: Any, client: ClientT | None=None, renew: bool=False, **options: Any) -> None:
        """Takes the arguments of the library's `Lock`, plus `client` and `renew`. Does no I/O."""
        self._has_explicit_client = client is not None
        self._renews = check_bool(renew, 'renew')
        super().__init__(*args, **options)
        self._library_client = getattr(self, self._library)
        self._reject_hidden_overrides()
        if client is not None and (not isinstance(client, self._client_class)):
            raise self._invalid_argument(f'client is of type {type(client).__name__}; give a {self._client_class._display_name}')
        if client is None and (library := library_behind(self._library_client)) != self._library:
            advice = f'use fencelock.{library}' if library else f'give one of {self._library}-py'
            raise self._invalid_argument(f'the client is a {type(self._library_client).__name__}; {advice}')
        self._is_fake = client is None and is_fake(self._library_client)
        if not self._is_fake:
            self._last_client = client or self._shared_client()
            self._origin = None if client else self._read_origin()

    @property
    def _client(self) -> ClientT:
        ...

    def _read_origin(self) -> tuple[object, object]:
        ...

    def register_scripts(self) -> None:
        ...

    def _register_scripts_by_class(self, library_client: Any) -> None:
        ...

    def _library_class(self) -> object:
        ...

    def _reject_hidden_overrides(self) -> None:
        ...

    def _shared_client(self) -> ClientT:
        ...

    @property
    def fence(self) -> int:
        ...

    def _find_holding(self, token: bytes) -> Holding | None:
        ...

    def _invalid_argument(self, text: str) -> InvalidArgumentError:
        ...

    def _library_error(self, kind: str, text: str) -> Exception:
        ...

    def _translate_error(self, error: FencelockError) -> Exception:
        ...

    def _not_owned_error(self, action: str, why: str) -> Exception:
        ...

    def _to_bytes(self, value: object) -> bytes:
        ...

    def _key(self) -> str:
        ...

    def _seconds(self, time: Any, what: str) -> float:
        ...

    def _expiry_seconds(self) -> float:
        ...

    def _wait_timeout(self, blocking: bool | None, blocking_timeout: object) -> float | None:
        ...

    def _check_acquire(self, token: object) -> None:
        ...

    def _wrapped_method(self) -> str | None:
        ...

    def _new_probe(self) -> tuple[str, bytes]:
        ...

    def _changed_key_error(self, method: str) -> InvalidArgumentError:
        ...

    def _apply_expiry_and_token(self, lock: LockT, token: object) -> LockT:
        ...

    def _record_acquire(self, lease: LeaseBase, token: object) -> Literal[True]:
        ...

    def _record_fake_acquire(self, is_held: bool) -> bool:
        ...

    def _has_custom_script(self, action: str) -> bool:
        ...

    def _runs_script(self, action: str) -> bool:
        ...

    def _reacquires_by_script(self, timeout: float) -> bool:
        ...

    def _lease_fence(self) -> int | None:
        ...

    def _action_arguments(self, token: object, action: int, time: float) -> tuple[object, ...]:
        ...

    def _may_be_lease(self) -> bool:
        ...

    def _reject_if_renewed(self) -> None:
        ...

    def _no_expiry_error(self) -> Exception:
        ...

    def _expiry_action(self, action: int, given: object) -> tuple[int, float]:
        ...

    def _check_extended(self, left: float | None) -> Literal[True]:
        ...

    def _check_owned(self, left: float | None, action: str) -> Literal[True]:
        ...
