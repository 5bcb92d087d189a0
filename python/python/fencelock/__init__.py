"""Distributed locks on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file.

    >>> import fencelock
    >>> client = fencelock.connect()  # the URL from FENCELOCK_URL
    >>> with client.lock("orders") as lease:
    ...     print(lease.is_held(), lease.fence > 0)
    True True
    >>> client.close()

A lock is held as a *lease*. While `lease.is_held()` is true and the store's stated assumptions
hold, no other client holds the lock. A process can be frozen between that check and its write,
and no lock can prevent that. Where correctness matters, pass the fencing token `lease.fence` to
the resource, and have the resource reject smaller ones.

- Waiters are served first come, first served. Locks are not reentrant.
- A lease is renewed in the background until its release.
- A second release raises `NotHeldError`, and never frees another holder's lock.
- After a crash of the holder, the next waiter gets the lock when the lease ends.
- A lease is lost at its deadline at the latest, and never comes back.
- The holder is notified of a loss before another client gets the lock. The usual exceptions are a
  restart of Redis, an eviction, a fail-over and a forced release. The manual's guarantees list all.

The logger `fencelock` gets warnings of lost leases, failed renewals and long holds. Passwords and
owner tokens are never logged.

The following marker keeps pytest from warning if the package was imported before pytest started:
PYTEST_DONT_REWRITE.
"""

import importlib
import sys
from typing import TYPE_CHECKING

try:
    # `_exit` and the modules that it imports register hooks for forks and for the interpreter's
    # exit. Those must be registered now, so `-X lazy_imports=all` is turned off for these imports.
    _lazy_imports = sys.get_lazy_imports()
    sys.set_lazy_imports("normal")
    from fencelock import _native as _native  # noqa: I001 -- its error comes first
    from fencelock import _exit as _exit
except ImportError as error:
    if "subinterpreters" not in str(error):
        raise
    raise ImportError(
        "fencelock works only in the main interpreter, and this is a subinterpreter; with "
        "mod_wsgi write `WSGIApplicationGroup %{GLOBAL}`, otherwise use a process or a thread"
    ) from error
finally:
    sys.set_lazy_imports(_lazy_imports)

from fencelock import _frameworks
from fencelock._api import _own_api
from fencelock._arguments._options import Duration
from fencelock._inspection import Holder, Inspection
from fencelock._native import __version__
from fencelock.errors import (
    AcquireCancelledError,
    AcquireTimeoutError,
    BackendError,
    ClosedError,
    DeniedError,
    FencelockError,
    InternalError,
    InvalidArgumentError,
    LockLostError,
    LossReason,
    NotHeldError,
    UnavailableError,
    UnsupportedError,
    WouldDeadlockError,
)

__all__ = [
    "AcquireCancelledError",
    "AcquireTimeoutError",
    "BackendError",
    "Client",
    "ClosedError",
    "DeniedError",
    "DistributedLock",
    "Duration",
    "Election",
    "Fenced",
    "FencedFile",
    "FencelockError",
    "Holder",
    "Inspection",
    "InternalError",
    "InvalidArgumentError",
    "Lease",
    "Leases",
    "Lock",
    "LockLostError",
    "Locks",
    "LossReason",
    "NotHeldError",
    "UnavailableError",
    "UnsupportedError",
    "WouldDeadlockError",
    "__version__",
    "connect",
    "current_lease",
    "fenced",
]

if TYPE_CHECKING:
    from fencelock import aio as aio
    from fencelock import measurements as measurements
    from fencelock import otel as otel
    from fencelock import redis as redis
    from fencelock import valkey as valkey
    from fencelock._distributed import DistributedLock
    from fencelock._fenced import Fenced, fenced
    from fencelock._fenced_file import FencedFile
    from fencelock._locked import current_lease
    from fencelock.client import Client, connect
    from fencelock.lease import Lease
    from fencelock.lock import Lock
    from fencelock.recipes import Election, Leases, Locks
else:
    _OWN_API = {
        "Client": ".client",
        "DistributedLock": "._distributed",
        "Election": ".recipes",
        "Fenced": "._fenced",
        "FencedFile": "._fenced_file",
        "Lease": ".lease",
        "Leases": ".recipes",
        "Lock": ".lock",
        "Locks": ".recipes",
        "connect": ".client",
        "current_lease": "._locked",
        "fenced": "._fenced",
    }
    """The module of each name whose first use attaches the hooks, which drop-ins don't need."""

    def __getattr__(name: str) -> object:
        """Imports a name of the own API, or an optional submodule, at its first use."""
        if name in _OWN_API:
            return _own_api.look_up(globals(), _OWN_API[name], name)
        if name not in ("aio", "measurements", "otel", "redis", "valkey"):
            raise AttributeError(f"module 'fencelock' has no attribute {name!r}")
        return importlib.import_module(f"fencelock.{name}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


_own_api.attach_hooks = _frameworks.attach
