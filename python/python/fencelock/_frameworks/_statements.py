"""Tells whether an SQL statement may write, and whether a PostgreSQL transaction has failed."""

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

_IN_ERROR: Final = 3
"""`PQTRANS_INERROR` of libpq, as psycopg 2 and 3 report it."""


def has_failed(driver_connection: object) -> bool | None:
    """Whether PostgreSQL will answer a `COMMIT` with a rollback; None if the driver doesn't say."""
    status = getattr(getattr(driver_connection, "info", None), "transaction_status", None)
    return None if status is None else bool(status == _IN_ERROR)


def is_write(sql: object) -> bool:
    """Whether `sql` may change rows. Unknown statements, such as `CALL`, count as writes."""
    if not isinstance(sql, str):
        return True
    if sql.startswith("SELECT") and ";" not in sql:
        return False
    code = " ".join(_QUOTED_OR_COMMENT.sub(" ", sql).upper().split())
    words = set(_FIRST_WORD.findall(code)) - _READS
    return bool(_CHANGE.search(code) if words == {"WITH"} else words)
