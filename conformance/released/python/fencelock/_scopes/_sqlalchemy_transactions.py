from __future__ import annotations
from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine
from fencelock._scopes._commits import before_commit, note_transaction
from fencelock.errors import LockLostError

@event.listens_for(Engine, 'begin')
def _note_begin(connection: Connection) -> None:
    ...

@event.listens_for(Engine, 'commit')
def _check_leases(connection: Connection) -> None:
    ...
