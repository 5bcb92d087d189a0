import importlib
from typing import TYPE_CHECKING
try:
    from fencelock import _native as _native
except ImportError as error:
    if 'subinterpreters' not in str(error):
        raise
    raise ImportError('fencelock works only in the main interpreter, and this is a subinterpreter; with mod_wsgi write `WSGIApplicationGroup %{GLOBAL}`, otherwise use a process or a thread') from error
from fencelock._api import _exit as _exit
from fencelock._arguments._options import Duration
from fencelock._distributed import DistributedLock
from fencelock._fenced import Fenced, fenced
from fencelock._fenced_file import FencedFile
from fencelock._locked import current_lease
from fencelock._native import __version__
from fencelock.client import Client, Holder, Inspection, connect
from fencelock.errors import AcquireCancelledError, AcquireTimeoutError, BackendError, ClosedError, DeniedError, FencelockError, InternalError, InvalidArgumentError, LockLostError, LossReason, NotHeldError, UnavailableError, UnsupportedError, WouldDeadlockError
from fencelock.lease import Lease
from fencelock.lock import Lock
from fencelock.recipes import Election, Leases, Locks
__all__ = ['AcquireCancelledError', 'AcquireTimeoutError', 'BackendError', 'Client', 'ClosedError', 'DeniedError', 'DistributedLock', 'Duration', 'Election', 'Fenced', 'FencedFile', 'FencelockError', 'Holder', 'Inspection', 'InternalError', 'InvalidArgumentError', 'Lease', 'Leases', 'Lock', 'LockLostError', 'Locks', 'LossReason', 'NotHeldError', 'UnavailableError', 'UnsupportedError', 'WouldDeadlockError', '__version__', 'connect', 'current_lease', 'fenced']
if TYPE_CHECKING:
    from fencelock import aio as aio
    from fencelock import measurements as measurements
    from fencelock import otel as otel
    from fencelock import redis as redis
    from fencelock import valkey as valkey
else:

    def __getattr__(name: str) -> object:
        ...
