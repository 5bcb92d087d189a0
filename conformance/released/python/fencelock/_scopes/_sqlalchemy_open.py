from __future__ import annotations
import threading
from weakref import WeakSet
from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.orm import Session

class _Begun(threading.local):

    def __init__(self) -> None:
        self.owners: WeakSet[Connection | Session] = WeakSet()
_begun = _Begun()

@event.listens_for(Session, 'after_transaction_create')
@event.listens_for(Engine, 'begin')
def _note_begin(owner: Connection | Session, *_details: object) -> None:
    ...

def has_open_transaction() -> bool:
    ...
