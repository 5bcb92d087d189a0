from __future__ import annotations
import sys
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Final
from fencelock._arguments._options import check_bool
from fencelock._scopes._commits import open_transaction
from fencelock._scopes._tracking import is_in_event_loop
from fencelock.errors import UnsupportedError
if TYPE_CHECKING:
    from fencelock._scopes._django_transactions import Transaction
    from fencelock.lease import Lease
    from fencelock.lock import Lock
_IN_COROUTINE: Final = 'in a coroutine; leave it out, and begin and commit the transaction inside the locked function. With Django, you can also lock a plain function by a client of fencelock.connect, and call that through sync_to_async'
_COMMIT_INSIDE: Final = "leave it out, and begin and commit the outermost transaction inside the locked function, or inside `with client.lock(name):`. With Django's autocommit off, call transaction.commit() there, as atomic() commits nothing"

def _cannot_keep_error(where: str, name: str | None=None) -> UnsupportedError:
    ...

def _is_in_sqlalchemy_transaction() -> bool:
    ...

def check_until_commit(until_commit: bool | None, *, is_async: bool=False) -> None:
    ...

def call_transaction(name: str, until_commit: bool | None) -> Transaction | None:
    ...

def call_scope(lock: Lock, until_commit: bool | None=None) -> AbstractContextManager[Lease]:
    ...

def finish_call(lease: Lease, result: object, until_commit: bool | None=None) -> None:
    ...
