"""Tracks each thread's open transactions of SQLAlchemy. Importing this module installs the hooks.

No lock can be kept for them, so `until_commit=True` has to refuse them.
"""

from __future__ import annotations

import threading
from weakref import WeakSet

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.orm import Session


class _Begun(threading.local):
    """The connections and sessions on which this thread has begun a transaction."""

    def __init__(self) -> None:
        self.owners: WeakSet[Connection | Session] = WeakSet()


_begun = _Begun()


# A session may have pending changes long before it takes a connection.
@event.listens_for(Session, "after_transaction_create")
@event.listens_for(Engine, "begin")
def _note_begin(owner: Connection | Session, *_details: object) -> None:
    _begun.owners.add(owner)


def has_open_transaction() -> bool:
    """Whether a transaction that this thread has begun is still open."""
    return any(owner.in_transaction() for owner in _begun.owners)
