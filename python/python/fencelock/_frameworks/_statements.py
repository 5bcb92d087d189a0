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

_IDLE: Final = 0
_IN_ERROR: Final = 3
"""`PQTRANS_IDLE` and `PQTRANS_INERROR` of libpq, as psycopg 2 and 3 report them."""


def _read_status(driver_connection: object) -> int | None:
    return getattr(getattr(driver_connection, "info", None), "transaction_status", None)


def is_aborted(driver_connection: object) -> bool | None:
    """Whether PostgreSQL will answer a `COMMIT` with a rollback; None if the driver doesn't say."""
    return None if (status := _read_status(driver_connection)) is None else status == _IN_ERROR


def has_begun(driver_connection: object) -> bool:
    """Whether the driver reports an open transaction, as after a `BEGIN` in autocommit mode."""
    is_open = getattr(driver_connection, "in_transaction", None) is True
    return is_open or _read_status(driver_connection) not in (None, _IDLE)


def is_read_only(driver_connection: object) -> bool:
    """Whether psycopg reports that this connection's transactions can only read."""
    if (info := getattr(driver_connection, "info", None)) is None:
        return False
    is_set = any(getattr(driver_connection, name, None) for name in ("read_only", "readonly"))
    read = getattr(info, "parameter_status", str)
    return is_set or "on" in map(read, ("default_transaction_read_only", "in_hot_standby"))


def is_write(sql: object) -> bool:
    """Whether `sql` may change rows. Unknown statements, such as `CALL`, count as writes."""
    if not isinstance(sql, str):
        return True
    if sql.startswith(("SELECT", "SAVEPOINT", "RELEASE")) and ";" not in sql:
        if "INTO" not in sql and "into" not in sql:
            return False
    if sql.startswith(("INSERT", "UPDATE", "DELETE")):
        return True
    code = " ".join(_QUOTED_OR_COMMENT.sub(" ", sql).upper().split())
    words = set(_FIRST_WORD.findall(code)) - _READS
    return " INTO " in code or bool(_CHANGE.search(code) if words == {"WITH"} else words)
