"""Gives out numbers from a file that several processes share."""

from pathlib import Path

from filelock import FileLock


def next_number(file: Path, timeout: float = 120) -> int:
    with FileLock(f"{file}.lock", timeout=timeout):
        number = int(file.read_text()) + 1 if file.exists() else 1
        file.write_text(str(number))
        return number
