"""Tells whether an SQL statement may write, and what a driver says of its transaction."""

import re
from typing import Final

_QUOTED_OR_COMMENT: Final = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/""", re.DOTALL)
_FIRST_WORD: Final = re.compile(r"(?:^|;)[\s(]*(\w+)")
_CHANGE: Final = re.compile(r"\b(?:INSERT|DELETE|MERGE|REPLACE\s+INTO|(?<!FOR )(?<!KEY )UPDATE)\b")
_READS: Final = frozenset(
    {"SELECT", "VALUES", "TABLE", "SHOW", "EXPLAIN", "DESCRIBE", "DECLARE", "FETCH", "CLOSE"}
    | {"SET", "RESET", "PRAGMA", "USE", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK"}
)
"""The first words of statements that change no rows."""

_ACCESS_MODE: Final = re.compile(
    r"""(?:(?:^|;|\*/) \s* (?:SET|START|BEGIN|PRAGMA) \s+ (?:LOCAL\s+|SESSION\s+)?
    (?:(?:(?:TRANSACTION|ISOLATION)\b[^;]*?)? READ\s+(?=ONLY|WRITE) | query_only
    | transaction_read_only(?:\s+TO)?)|set_config\(\s*'transaction_read_only')[\s=(,']*(%|\w+)""",
    re.IGNORECASE | re.VERBOSE,
)
"""Matches the statements that make the open transaction read-only, or undo that."""

_IDLE, ACTIVE, _IN_ERROR = 0, 1, 3
"""`PQTRANS_IDLE`, `PQTRANS_ACTIVE` and `PQTRANS_INERROR` of libpq."""


def read_status(driver_connection: object) -> int | None:
    """Returns libpq's state of the transaction; None for another driver than psycopg."""
    return getattr(getattr(driver_connection, "info", None), "transaction_status", None)


def is_aborted(driver_connection: object) -> bool | None:
    """Whether PostgreSQL will answer a `COMMIT` with a rollback; None if the driver doesn't say."""
    return None if (status := read_status(driver_connection)) is None else status == _IN_ERROR


def has_begun(driver_connection: object) -> bool:
    """Whether the driver reports an open transaction, as after a `BEGIN` in autocommit mode."""
    is_open = getattr(driver_connection, "in_transaction", None) is True
    return is_open or read_status(driver_connection) not in (None, _IDLE)


def is_read_only(driver_connection: object) -> bool:
    """Whether psycopg reports that this connection's transactions can only read."""
    if (info := getattr(driver_connection, "info", None)) is None:
        return False
    is_set = any(getattr(driver_connection, name, None) for name in ("read_only", "readonly"))
    read = getattr(info, "parameter_status", str)
    return is_set or "on" in map(read, ("default_transaction_read_only", "in_hot_standby"))


def read_access_mode(sql: object) -> bool | None:
    """Whether `sql` makes its transaction read-only; None if it leaves that as it is."""
    if not isinstance(sql, str) or (sql.startswith(("SELECT", "INSERT")) and "_only" not in sql):
        return None
    modes = _ACCESS_MODE.findall(sql)
    return modes[-1].upper() in ("ONLY", "ON", "TRUE", "YES", "1") if modes else None


def is_write(sql: object, is_read_only: bool | None = False) -> bool:
    """Whether `sql` may change rows.

    Unknown statements, such as `CALL`, count as writes unless the transaction is read-only. Plain
    writes always count, as a statement that was not understood may have undone that mode.
    """
    if not isinstance(sql, str):
        return not is_read_only
    if sql.startswith(("SELECT", "SAVEPOINT", "RELEASE")) and ";" not in sql:
        if "INTO" not in sql and "into" not in sql:
            return False
    if sql.startswith(("INSERT", "UPDATE", "DELETE")):
        return True
    code = " ".join(_QUOTED_OR_COMMENT.sub(" ", sql).upper().split())
    words = set(_FIRST_WORD.findall(code)) - _READS
    is_known = is_read_only or words == {"WITH"}
    return " INTO " in code or bool(_CHANGE.search(code) if is_known else words)
