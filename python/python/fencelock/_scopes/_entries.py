"""Finds the leases of the `with` block that is ending.

A lock object owns the leases of its open blocks, in the list `_entries`, oldest first. The
extension reads that list too. A `with` statement enters and exits in the same frame, even in a
generator that resumes in another thread. So the frame, not the thread or task, identifies an entry.
"""

from __future__ import annotations

import contextlib
import inspect
import sys
from types import FrameType
from typing import Protocol, TypeAlias, TypeVar

from fencelock.errors import NotHeldError


class SupportsIsHeld(Protocol):
    """What a `with` block holds: one lease or several."""

    def is_held(self) -> bool:
        """Whether the block's leases are still held."""


class FrameInfo:
    """A snapshot of the frame of a `with` statement.

    Without the GIL, only a frame's own thread may read it, so that thread takes the snapshot when
    it enters the block.
    """

    __slots__ = ("frame", "is_generator", "module", "owner")

    def __init__(self, entering: FrameType | None, *, with_owner: bool = True) -> None:
        self.frame = frame = find_with_frame(entering)
        self.module = None if frame is None else frame.f_globals.get("__name__")
        self.is_generator = frame is not None and frame.f_code.co_flags & inspect.CO_GENERATOR != 0
        self.owner = _frame_self(frame) if with_owner else None


HeldT = TypeVar("HeldT", bound=SupportsIsHeld)
Entry: TypeAlias = tuple[FrameType | None, HeldT, FrameInfo | None]
"""An open `with` block: the entering frame, its leases, and its `FrameInfo` if there is no GIL."""


def find_exiting(entries: list[Entry[HeldT]], name: str) -> Entry[HeldT]:
    """Finds the entry of the block that is exiting. Call this directly from `__exit__`.

    Raises:
        NotHeldError: There is no entry, or the right one can't be found.
    """
    if len(entries) > 1:
        return _find_by_frame(entries, name, sys._getframe(1).f_back)
    try:
        return entries[0]
    except IndexError:
        raise NotHeldError(
            f"lock {name!r}: it is not held by a `with`; enter before you leave", lock=name
        ) from None


def remove_entry(entries: list[Entry[HeldT]], entry: Entry[HeldT]) -> None:
    """Removes an entry, unless it is gone already."""
    try:
        entries.remove(entry)
    except ValueError:
        pass


def _find_by_frame(inside: list[Entry[HeldT]], name: str, frame: FrameType | None) -> Entry[HeldT]:
    entries, with_frame = inside[::-1], find_with_frame(frame)
    for entry in entries:
        if (
            with_frame is not None
            and (entry[2].frame if entry[2] else find_with_frame(entry[0])) is with_frame
        ):
            return entry
    # A wrapper class of the program may enter and exit the lock in two different methods, and
    # so in two frames. Match those frames by their `self`.
    caller = _frame_self(with_frame)
    of_caller = [entry for entry in entries if (entry[2] or FrameInfo(entry[0])).owner is caller]
    if caller is not None and len(of_caller) == 1:
        return of_caller[0]
    for entry in entries:
        # The block can't be identified, but choosing a lost lease is safe, as that releases no
        # lock. The block that exits last gets the held lease.
        if not entry[1].is_held():
            return entry
    raise NotHeldError(
        f"lock {name!r}: {len(entries)} callers hold it, and it is unclear which of them "
        "leaves; use a `with` statement, or `acquire()` and the lease's `release()`",
        lock=name,
    )


def find_with_frame(frame: FrameType | None) -> FrameType | None:
    """Finds the frame of the `with` statement, skipping `ExitStack` and wrapper classes."""
    while frame is not None and (
        frame.f_globals is _CONTEXTLIB_GLOBALS or frame.f_code.co_name in _CONTEXT_MANAGER_METHODS
    ):
        frame = frame.f_back
    return frame


def _frame_self(frame: FrameType | None) -> object:
    """Returns the object whose method runs in a frame; None for other functions."""
    return None if frame is None else frame.f_locals.get("self")


_CONTEXTLIB_GLOBALS = vars(contextlib)
_CONTEXT_MANAGER_METHODS = {"__enter__", "__exit__", "__aenter__", "__aexit__"}
