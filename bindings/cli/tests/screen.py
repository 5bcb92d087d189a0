"""A minimal terminal emulator, for testing a full-screen program."""

import codecs
import os
import re
import select
import termios
import time
import unicodedata
from collections.abc import Callable

from shell import HANG_LIMIT, Terminal

# Matches an escape sequence, the start of an incomplete one, or a character.
PIECE = re.compile(r"\x1b\[([0-9;?]*)([A-Za-z])|(\x1b[\[0-9;?]*\Z)|(.)", re.DOTALL)


class Screen:
    """Interprets the escape sequences of `top`, and of the shell around it."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.is_alternate = False
        self.has_cursor = True
        # Each letter by line and column, and whether it is reversed.
        self._cells: dict[tuple[int, int], tuple[str, bool]] = {}
        self._line = self._column = 0
        self._is_reversed = False
        self._rest = ""
        self._decoder = codecs.getincrementaldecoder("utf-8")()

    def type(self, text: str) -> None:
        self.terminal.type(text)

    def resize(self, lines: int, columns: int) -> None:
        termios.tcsetwinsize(self.terminal.terminal, (lines, columns))

    def text(self, *, only_reversed: bool = False) -> str:
        """Returns the screen's text. A wide character gets no padding, so names stay intact."""
        lines: dict[int, str] = {}
        ends: dict[int, int] = {}
        for (line, column), (letter, is_reversed) in sorted(self._cells.items()):
            if column >= ends.get(line, 0) and (is_reversed or not only_reversed):
                lines[line] = lines.get(line, "") + " " * (column - ends.get(line, 0)) + letter
                ends[line] = column + width(letter)
        return "\n".join(line.rstrip() for line in lines.values())

    def until(self, condition: Callable[[], object]) -> None:
        end = time.monotonic() + HANG_LIMIT
        while not condition():
            ready, _, _ = select.select([self.terminal.terminal], [], [], 0.1)
            assert time.monotonic() < end, f"never; the terminal shows\n{self.text()}"
            if ready:
                self._interpret(self._decoder.decode(os.read(self.terminal.terminal, 65536)))

    def shows(self, pattern: str) -> None:
        self.until(lambda: re.search(pattern, self.text(), re.MULTILINE))

    def selects(self, pattern: str) -> None:
        self.until(lambda: re.match(pattern, self.text(only_reversed=True)))

    def _interpret(self, output: str) -> None:
        pieces, self._rest = PIECE.findall(self._rest + output), ""
        for values, command, rest, letter in pieces:
            self._rest = rest
            if command == "H":
                self._line, self._column = (int(value) - 1 for value in values.split(";"))
            elif command == "m" and values in {"", "0", "7", "27"}:
                self._is_reversed = values == "7"
            elif values == "?25":
                self.has_cursor = command == "h"
            elif values == "?1049":
                self.is_alternate = command == "h"
                self._cells.clear()
            elif command == "J":
                self._cells.clear()
            elif letter in {"\r", "\n"}:
                self._line, self._column = self._line + (letter == "\n"), 0
            elif letter:
                self._cells[self._line, self._column] = (letter, self._is_reversed)
                self._column += width(letter)


def width(text: str) -> int:
    return sum(2 if unicodedata.east_asian_width(letter) == "W" else 1 for letter in text)
