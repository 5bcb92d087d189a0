"""Makes the commits of SQLAlchemy check their leases. Importing this module installs the hook."""

from __future__ import annotations

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine

from fencelock._scopes._commits import before_commit, note_transaction
from fencelock.errors import LockLostError


@event.listens_for(Engine, "begin")
def _note_begin(connection: Connection) -> None:
    note_transaction(connection, is_open=True)


@event.listens_for(Engine, "commit")
def _check_leases(connection: Connection) -> None:
    try:
        before_commit(connection)
    except LockLostError:
        # After a failed commit, SQLAlchemy assumes that the database has ended the transaction.
        connection.dialect.do_rollback(connection.connection)
        raise
