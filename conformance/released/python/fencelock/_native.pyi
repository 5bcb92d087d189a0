from collections.abc import Callable
from typing import Any, Final, Generic, Literal, ParamSpec, TypeVar, final
from fencelock.errors import FencelockError, LossReason
__all__ = ['DEFAULT_TTL', 'URL_VARIABLE', 'Batch', 'Client', 'CredentialsRequest', 'Entering', 'FencedFile', 'Lease', 'Leaving', 'Lock', 'Operation', 'Port', 'Settings', '__version__', 'begin_next_event', 'check_fenced_status', 'close_all', 'detached_name', 'error_kinds', 'fenced_call', 'fenced_script', 'fork_generation', 'forward_log', 'instruments', 'keep_measurements', 'loss_reasons', 'make_error', 'next_event', 'note_main_thread_ended', 'resolve_url', 'stop_credentials', 'stop_events', 'take_measurements', 'use_errors']
_P = ParamSpec('_P')
_R = TypeVar('_R')
DEFAULT_TTL: Final[float]
URL_VARIABLE: Final[str]
__version__: Final[str]
_Tls = tuple[str | bytes | None, str | bytes | None, str | bytes | None, str | None, str | None, bool | None]
_LogEvent = tuple[Literal['log'], int, str, list[tuple[str, str]]]
_Event = tuple[Literal['lost'], int] | _LogEvent
_Kind = Literal['counter', 'level', 'histogram']
_Holder = tuple[str, bool, int | None, float | None, float | None, str, int]
_InspectionParts = tuple[list[_Holder], int]

@final
class Client:

    def __new__(cls, url: str, prefix: str | None, connect_timeout: float | None, response_timeout: float | None, tls: _Tls | None, lazy: bool, credentials: int | None=None, /) -> Client:
        ...

    @property
    def server(self) -> str:
        ...

    @property
    def default_ttl(self) -> float:
        ...

    @property
    def prefix(self) -> str:
        ...

    def inspect(self, name: str, /) -> _InspectionParts:
        ...

    def list_locks(self, pattern: str, limit: int, /) -> list[tuple[str, _InspectionParts]]:
        ...

    def await_change(self, name: str, known: str | None, /) -> _InspectionParts:
        ...

    def begin_await_change(self, port: Port, number: int, name: str, known: str | None, /) -> Operation:
        ...

    def force_release(self, name: str, /) -> bool:
        ...

    def token_action(self, name: str, token: bytes, action: int, time: float, outage: float | None, /) -> float | None:
        ...

    def begin_token_action(self, port: Port, number: int, name: str, token: bytes, action: int, time: float, outage: float | None, /) -> Operation:
        ...

    def release_by_token(self, name: str, token: str, /) -> bool:
        ...

    def renew_by_token(self, name: str, token: str, ttl: float, /) -> bool:
        ...

    def begin_release_by_token(self, port: Port, number: int, name: str, token: str, /) -> Operation:
        ...

    def begin_renew_by_token(self, port: Port, number: int, name: str, token: str, ttl: float, /) -> Operation:
        ...

    def close(self, grace: float=0.0, /) -> None:
        ...

    def begin_connect(self, port: Port, number: int, /) -> Operation:
        ...

    def begin_inspect(self, port: Port, number: int, name: str, /) -> Operation:
        ...

    def begin_list_locks(self, port: Port, number: int, pattern: str, limit: int, /) -> Operation:
        ...

    def begin_force_release(self, port: Port, number: int, name: str, /) -> Operation:
        ...

    def begin_close(self, port: Port, number: int, grace: float=0.0, /) -> None:
        ...

@final
class CredentialsRequest:

    def succeed(self, user: str, password: str, /) -> None:
        ...

    def fail(self, why: str, /) -> None:
        ...

@final
class FencedFile:

    def __new__(cls, path: str, fence: int, lock: str | None, /) -> FencedFile:
        ...

    def read(self) -> bytes | None:
        ...

    def replace(self, content: bytes, /) -> None:
        ...

    @staticmethod
    def begin_open(port: Port, number: int, path: str, fence: int, lock: str | None, /) -> None:
        ...

    def begin_read(self, port: Port, number: int, /) -> None:
        ...

    def begin_replace(self, port: Port, number: int, content: bytes, /) -> None:
        ...

@final
class Entering(Generic[_P, _R]):

    def __new__(cls, function: Callable[_P, _R], /) -> Entering[_P, _R]:
        ...

    @property
    def __wrapped__(self) -> Callable[_P, _R]:
        ...

    def __get__(self, instance: object, owner: type | None=None, /) -> Callable[..., _R]:
        ...

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        ...

@final
class Leaving(Generic[_P, _R]):

    def __new__(cls, function: Callable[_P, _R], /) -> Leaving[_P, _R]:
        ...

    @property
    def __wrapped__(self) -> Callable[_P, _R]:
        ...

    def __get__(self, instance: object, owner: type | None=None, /) -> Callable[..., _R]:
        ...

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        ...

@final
class Settings:

    def __new__(cls, options: list[tuple[str, object]], /) -> Settings:
        ...

    def lock(self, client: Client, name: str, /) -> Lock:
        ...

@final
class Lock:

    @property
    def name(self) -> str:
        ...

    @property
    def is_plain(self) -> bool:
        ...

    def for_drop_in(self, expiry: float | None, token: bytes | None, outage: float | None, replaces: str | None, /) -> Lock:
        ...

    def adopting(self, text: str, /) -> Lock:
        ...

    def with_others(self, others: list[Lock], /) -> Lock:
        ...

    def once(self, tick: str, keep: float | None, /) -> Lock:
        ...

    def every(self, period: float, /) -> Lock:
        ...

    def for_one_acquire(self) -> Lock:
        ...

    def awaited(self) -> int | None:
        ...

    def acquire(self, timeout: float | None, checked: object, long_wait: tuple[float, Callable[[], float | None]] | None=None, /) -> Lease:
        ...

    def try_acquire(self, within: float | None, /) -> Lease | None:
        ...

    def take_lingering(self) -> Lease | None:
        ...

    def begin_acquire(self, port: Port, number: int, timeout: float | None, /) -> Operation:
        ...

    def begin_try_acquire(self, port: Port, number: int, within: float | None, /) -> Operation:
        ...

@final
class Batch:

    def __new__(cls, leases: list[Lease], /) -> Batch:
        ...

    def release(self) -> None:
        ...

    def renew(self) -> None:
        ...

    def begin_release(self, port: Port, number: int, limit: float | None=None, /) -> None:
        ...

    def begin_renew(self, port: Port, number: int, /) -> list[Operation]:
        ...

    def take_failures(self) -> list[tuple[int, FencelockError]]:
        ...

@final
class Lease:

    @property
    def name(self) -> str:
        ...

    @property
    def fence(self) -> int:
        ...

    @property
    def replicas(self) -> int:
        ...

    @property
    def slot(self) -> int:
        ...

    @property
    def waited(self) -> float:
        ...

    @property
    def is_done(self) -> bool:
        ...

    def accept(self) -> bool:
        ...

    def begin_resume(self, port: Port, number: int, /) -> Operation:
        ...

    def take_other(self) -> Lease | None:
        ...

    def mark_done(self) -> None:
        ...

    def begin_mark_done(self, port: Port, number: int, /) -> Operation:
        ...

    def is_held(self) -> bool:
        ...

    def remaining(self) -> float:
        ...

    def lost_reason(self) -> str | None:
        ...

    def check(self) -> None:
        ...

    def restart_limits(self, max_hold: float | None, /) -> None:
        ...

    def renew(self) -> None:
        ...

    def release(self) -> list[_LogEvent] | None:
        ...

    def detach(self, keep: float | None, /) -> str:
        ...

    def begin_detach(self, port: Port, number: int, keep: float | None, /) -> Operation:
        ...

    def fenced_name(self, has_mark: bool, /) -> str:
        ...

    def confirm(self) -> None:
        ...

    def watch(self, id: int, /) -> None:
        ...

    def begin_renew(self, port: Port, number: int, /) -> Operation:
        ...

    def hand_on(self) -> bool:
        ...

    def leave_at_once(self, port: Port | None, /) -> bool:
        ...

    def begin_release(self, port: Port, number: int, limit: float | None=None, /) -> None:
        ...

    def begin_watch(self, port: Port, number: int, /) -> Operation:
        ...

    def watch_loss(self, port: Port, number: int, /) -> None:
        ...

    def give_back(self) -> None:
        ...

    def owner_token(self) -> str:
        ...

    def abandon(self) -> None:
        ...

    @property
    def thread(self) -> int | None:
        ...

    @property
    def has_reached_caller(self) -> bool:
        ...

    @has_reached_caller.setter
    def has_reached_caller(self, value: bool, /) -> None:
        ...
    has_reached_caller_with: list[Lease]

@final
class Port:

    def __new__(cls) -> Port:
        ...

    def fileno(self) -> int:
        ...

    def fetch(self) -> list[tuple[int, bool, Any]]:
        ...

    def take_unsent(self) -> bool:
        ...

    def flush(self) -> None:
        ...

@final
class Operation:

    def cancel(self) -> None:
        ...

def begin_next_event(port: Port, number: int, /) -> None:
    ...

def check_fenced_status(name: str, status: int, failure: bytes, /) -> None:
    ...

def close_all(clients: list[Client]) -> None:
    ...

def detached_name(detached: str, /) -> str:
    ...

def fenced_call(name: str, fence: int, mark: str | bytes | None, commands: tuple[object, ...], /) -> tuple[bytes, ...]:
    ...

def fenced_script() -> tuple[str, str]:
    ...

def note_main_thread_ended() -> None:
    ...

def error_kinds() -> list[tuple[int, str]]:
    ...

def forward_log(level: int, /) -> None:
    ...

def instruments() -> list[tuple[str, _Kind, str, str, list[float]]]:
    ...

def keep_measurements(is_on: bool, /) -> None:
    ...

def loss_reasons() -> list[str]:
    ...

def make_error(code: int, message: str, lock: str | None, retryable: bool, ambiguous: bool, reason: str | None, /) -> FencelockError:
    ...

def fork_generation() -> int:
    ...

def next_event() -> _Event | None:
    ...

def resolve_url(url: str | None, /) -> str:
    ...

def stop_credentials() -> None:
    ...

def stop_events() -> None:
    ...

def take_measurements() -> list[tuple[str, list[tuple[str, str]], list[float]]]:
    ...

def use_errors(by_code: dict[int, type[FencelockError]], reasons: dict[str, LossReason], /) -> None:
    ...
