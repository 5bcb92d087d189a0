"""Finds the leases of the `with` block that is ending.

A lock object owns the leases of its open blocks, in `_entries`, which the extension reads too.
A `with` statement enters and exits in the same frame, even in a generator that resumes in another
thread. So the frame identifies an entry. Compiled code, such as Cython's, has no frames, and its
blocks are identified by their thread or task. So if two Cython generators in one thread or task
share a lock object, one can release the other's lease.
"""

from __future__ import annotations

import contextlib
import inspect
import sys
from collections.abc import Callable, Hashable
from types import FrameType
from typing import TYPE_CHECKING, Protocol

from fencelock._process._frames import frame_self
from fencelock._process._no_gil import NO_GIL
from fencelock.errors import NotHeldError

if TYPE_CHECKING:
    from fencelock._scopes._tracking import CallerId


class SupportsIsHeld(Protocol):
    """What a `with` block holds: one lease or several."""

    def is_held(self) -> bool:
        """Whether the block's leases are still held."""


class FrameInfo:
    """A snapshot of the frame of a `with` statement.

    Without the GIL, only a frame's own thread may read it, so that thread takes the snapshot when
    it enters the block.
    """

    __slots__ = ("_is_in_coroutine", "flags", "frame", "owner", "package")

    def __init__(self, entering: FrameType | None, *, with_owner: bool = True) -> None:
        self.frame = frame = find_with_frame(entering)
        self.flags = 0 if frame is None else frame.f_code.co_flags
        module = "" if frame is None else str(frame.f_globals.get("__name__"))
        self.package = module.partition(".")[0]
        self.owner = frame_self(frame) if with_owner else None
        self._is_in_coroutine = NO_GIL and _is_in_coroutine(frame)

    def site(self, caller: CallerId | None) -> Hashable:
        """Returns a value that is equal at a block's entry and exit. Blocks of one site nest."""
        if _is_task(caller) and self._is_outside_task():
            return caller
        return self.frame if self.flags & _RESUMABLE else (self.frame, caller)

    def _is_outside_task(self) -> bool:
        """Whether the task is compiled, so that the frame is of the code that has resumed it."""
        if self.flags & _RESUMABLE:
            # trio's event loop is a generator.
            return self.package == "trio" and bool(self.flags & inspect.CO_GENERATOR)
        # asyncio starts an eager task on the stack of another task's coroutine.
        return self.package == "asyncio" or not (
            self._is_in_coroutine if NO_GIL else _is_in_coroutine(self.frame)
        )

    def is_on_stack(self) -> bool:
        """Whether the frame is one of the callers of this method."""
        frame: FrameType | None = sys._getframe()
        while frame is not None and frame is not self.frame:
            frame = frame.f_back
        return frame is not None


type Entry[HeldT: SupportsIsHeld] = tuple[
    FrameType | None, HeldT, FrameInfo | None, CallerId | None, Hashable
]
"""An open `with` block.

It has the entering frame, the leases, the `FrameInfo` if there is no GIL, the caller, and the
result of `Entries.index`, or None if that was not called.
"""


class Entries[HeldT: SupportsIsHeld](dict[int, Entry[HeldT]]):
    """The open blocks of a lock object, oldest first, by the `id` of what each holds.

    A block adds its entry by an assignment, after which Python runs no signal handler. If other
    blocks are open, it calls `index` before, so that its exit needs no search.

    There is no mutex, which a forked child could inherit locked. A race can only drop a site from
    the index, and its blocks are then found by the search.
    """

    _keys_by_site: dict[Hashable, list[int]] | None = None

    def index(self, key: int, entering: FrameType | None, caller: CallerId) -> Hashable:
        """Records that the entry with this key will be the newest of its site. Returns the site."""
        site = FrameInfo(entering, with_owner=False).site(caller)
        if self._keys_by_site is None:
            self._keys_by_site = {}
        self._keys_by_site.setdefault(site, []).append(key)
        return site

    def find_exiting(self, name: str, current_caller: Callable[[], CallerId]) -> Entry[HeldT]:
        """Finds the entry of the block that is exiting. Call this directly from `__exit__`.

        Raises:
            NotHeldError: There is no entry, or the right one can't be found.
        """
        if len(self) == 1:
            try:
                (only,) = self.values()
            except ValueError, RuntimeError:  # Another thread has entered or left meanwhile.
                pass
            else:
                return only
        exiting, caller = FrameInfo(sys._getframe(1).f_back, with_owner=False), current_caller()
        site = exiting.site(caller)
        for key in reversed((self._keys_by_site or {}).get(site, ())):
            # An interrupted block leaves its key behind, and Python reuses ids.
            if (entry := self.get(key)) is not None and entry[4] == site:
                return entry
        return _search(list(self.copy().values())[::-1], name, exiting, caller)

    def remove(self, entry: Entry[HeldT]) -> None:
        """Removes an entry, unless it is gone already."""
        key, site = id(entry[1]), entry[4]
        if by_site := self._keys_by_site:
            keys = by_site.get(site, [])
            if len(self) == 1:
                by_site.clear()
            elif len(keys) > 1 and keys[-1:] == [key]:
                del keys[-1:]
            else:
                by_site.pop(site, None)
        self.pop(key, None)


def _search[HeldT: SupportsIsHeld](
    newest_first: list[Entry[HeldT]], name: str, exiting: FrameInfo, caller: CallerId
) -> Entry[HeldT]:
    """Finds the entry of an exiting block that the index does not have."""
    if not newest_first:
        raise NotHeldError(
            f"lock {name!r}: it is not held by a `with`; enter before you leave", lock=name
        )
    site = exiting.site(caller)
    for entry in newest_first:
        if _site_of(entry) == site:
            return entry
    of_task = _find_by_task(newest_first, caller)
    if of_task is not None and site is caller:
        return of_task
    for entry in newest_first:
        if exiting.frame is not None and frame_info_of(entry).frame is exiting.frame:
            return entry
    # A wrapper class of the program may enter and exit the lock in two different methods, and
    # so in two frames. Match those frames by their `self`.
    owner = frame_self(exiting.frame)
    of_owner = [entry for entry in newest_first if (entry[2] or FrameInfo(entry[0])).owner is owner]
    if owner is not None and len(of_owner) == 1:
        return of_owner[0]
    for entry in newest_first:
        # The block can't be identified, but choosing a lost lease is safe, as that releases no
        # lock. The block that exits last gets the held lease.
        if not entry[1].is_held():
            return of_task if of_task is not None and not of_task[1].is_held() else entry
    if of_task is not None or len(newest_first) == 1:
        return of_task or newest_first[0]
    raise NotHeldError(
        f"lock {name!r}: {len(newest_first)} callers hold it, and it is unclear which of them "
        "leaves; use a `with` statement, or `acquire()` and the lease's `release()`",
        lock=name,
    )


def _find_by_task[HeldT: SupportsIsHeld](
    newest_first: list[Entry[HeldT]], caller: CallerId
) -> Entry[HeldT] | None:
    """Finds the calling task's innermost block, if its blocks nest and their frame does not run.

    A compiled coroutine enters in the frame that awaits it. When it is resumed by an exception,
    such as a cancellation, Python does not put that frame on the stack.
    """
    own = [entry for entry in newest_first if _is_task(caller) and entry[3] == caller]
    if len(set(map(_site_of, own))) != 1 or frame_info_of(own[0]).is_on_stack():
        return None
    return own[0]


def _is_task(caller: CallerId | None) -> bool:
    return caller is not None and caller[1] is not None


def _site_of[HeldT: SupportsIsHeld](entry: Entry[HeldT]) -> Hashable:
    *_, caller, site = entry
    return site or frame_info_of(entry).site(caller)


def frame_info_of[HeldT: SupportsIsHeld](entry: Entry[HeldT]) -> FrameInfo:
    """Describes the frame of an entry's `with` statement. The `owner` may be missing."""
    return entry[2] or FrameInfo(entry[0], with_owner=False)


def find_with_frame(frame: FrameType | None) -> FrameType | None:
    """Finds the frame of the `with` statement, skipping `ExitStack` and wrapper classes."""
    while frame is not None and (
        frame.f_globals is _CONTEXTLIB_GLOBALS or frame.f_code.co_name in _CONTEXT_MANAGER_METHODS
    ):
        frame = frame.f_back
    return frame


def _is_in_coroutine(frame: FrameType | None) -> bool:
    while frame is not None and not frame.f_code.co_flags & inspect.CO_COROUTINE:
        frame = frame.f_back
    return frame is not None


_CONTEXTLIB_GLOBALS = vars(contextlib)
_CONTEXT_MANAGER_METHODS = {"__enter__", "__exit__", "__aenter__", "__aexit__"}
_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
