import tempfile
import unittest
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import filelock
from counter import next_number


def number_under_filelock(file: Path) -> int:
    """Stands for a program that keeps filelock."""
    with filelock.FileLock(f"{file}.lock", poll_interval=0.001):
        number = int(file.read_text()) + 1
        file.write_text(str(number))
        return number


class Counter(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory()), "number")

    def test_no_number_is_given_twice(self) -> None:
        self.assertEqual(next_number(self.file), 1)
        with ProcessPoolExecutor(4) as pool:
            calls: list[Callable[[Path], int]] = [next_number, number_under_filelock]
            numbers = [pool.submit(call, self.file) for call in calls * 100]
        self.assertEqual(sorted(number.result() for number in numbers), list(range(2, 202)))

    def test_a_wait_ends(self) -> None:
        with filelock.FileLock(f"{self.file}.lock"):
            self.assertRaises(filelock.Timeout, next_number, self.file, 0.1)
