"""Decides whose lease the `release()` of a `DistributedLock` ends.

A release must never free another caller's lease, as after the releaser's own acquire has timed
out. So it ends the first of these that exists:

1. The lease of the calling generator or coroutine, in whichever thread it runs now. It may make
   both calls through helpers.
2. The lease that the calling thread or greenlet acquired.
3. The object's only lease, if the object has never had two callers at a time. A caller counts from
   its first acquire until another caller releases its lease.

A thread serves many requests. So 2 and 3 leave the lease of another caller, or of a suspended
generator, alone if:

- The releaser's own last acquire has failed.
- The function that releases has an acquire of its own, which it has skipped. That is assumed if an
  error is passing through it, or if the function that acquired has a release of its own.
- The release is a function's clean-up, as in `finally`, and another thread has acquired in that
  same function. Both calls may go through helpers or a framework's hooks.
- A pool called `acquire` itself, as for `asyncio.to_thread`, and another acquire has begun since.
  Nothing links a pool's calls, so the release may follow that acquire's timeout.
"""

from __future__ import annotations

import dis
import sys
import threading
from contextvars import ContextVar
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary, ref

from fencelock._process import _events, _greenlets
from fencelock._scopes import _work
from fencelock._scopes._tracking import CallerId, before_own_wait, current_caller

if TYPE_CHECKING:
    from types import CodeType, FrameType

    from fencelock._process._leases import LockKey
    from fencelock.lease import Lease


class _Caller:
    """A thread, task or greenlet in one context. A pool runs each request in another context."""

    __slots__ = ("__weakref__", "id")

    def __init__(self, caller_id: CallerId) -> None:
        self.id = caller_id


_caller: ContextVar[_Caller | None] = ContextVar("fencelock.caller", default=None)


def _this_caller() -> _Caller:
    caller, caller_id = _caller.get(), current_caller()
    # A new task or thread may have inherited the variable.
    if caller is None or caller.id != caller_id:
        _caller.set(caller := _Caller(caller_id))
    return caller


class _Outcome:
    """Whether an acquire has failed, as it counts until its grant."""

    has_failed = True


class Hold:
    """One call of `acquire`, and its lease from the grant until the release."""

    def __init__(self, key: LockKey, *, waits: bool) -> None:
        self.key = key
        self.waits = waits
        self.caller = _this_caller()
        # The functions that led to `acquire` and their instructions' offsets, the innermost first.
        self.calls: list[tuple[CodeType, int]] = []
        # The generators and coroutines around that call, by their ids, with the innermost first.
        self.generators: dict[int, ref[object]] = {}
        # How many acquires its object had begun, with this one.
        self.number = 0
        self.work = _work.current_work(self.caller.id)
        self.lease: Lease | None = None
        self.outcome = _Outcome()
        self.is_of_block = False

    def is_held(self) -> bool:
        """Whether the lease is held at this moment."""
        return (lease := self.lease) is not None and lease.is_held()

    def find_generator(self) -> object:
        """Returns the innermost of its generators that has not ended, or None."""
        alive = (generator() for generator in self.generators.values())
        return next((one for one in alive if _read_state(one, "frame")), None)

    def is_only_of(self, caller: _Caller) -> bool:
        """Whether this caller has acquired, and not for a generator that is suspended now."""
        return self.caller is caller and not _read_state(self.find_generator(), "suspended")

    def is_from_same_job(self, frame: FrameType) -> bool:
        """Whether a frame runs the clean-up of a function that has led to this acquire."""
        # A pool of the standard library runs a failed task's callbacks in its own `except`.
        if str(frame.f_globals.get("__name__")).partition(".")[0] in sys.stdlib_module_names:
            return False
        offsets = (offset for code, offset in self.calls if code is frame.f_code)
        return any(_is_cleanup(frame.f_code, frame.f_lasti, offset) for offset in offsets)

    def take_lease(self) -> Lease | None:
        """Ends the hold, and returns its lease."""
        # If this lease was lost, the entry may belong to a later holder.
        if (entry := acquired.get(self.key)) is not None and entry[0]() is self:
            acquired.pop(self.key, None)
            before_own_wait.pop(self.key, None)
        lease, self.lease = self.lease, None
        return lease

    awaits_end_of_work = is_held

    def end_work(self) -> None:
        """Drops the lease of a discarded object. It expires, unless the program refers to it."""
        if (lease := self.take_lease()) is not None:
            lease._native.work = _work.ENDED


class Cell:
    """Stores the last hold of one greenlet, or that which all threads share."""

    hold: Hold | None = None

    @property
    def lease(self) -> Lease | None:
        """The hold's lease, until its release."""
        return None if self.hold is None else self.hold.lease


class _ThreadCell(threading.local, Cell):
    """A `Cell` with a separate hold for each thread."""


class Cells:
    """The cells of one `DistributedLock`. Each is dropped with its thread or greenlet."""

    __slots__ = ("_greenlet_cells", "_thread_cell", "thread_local")

    def __init__(self, thread_local: bool) -> None:
        self.thread_local = thread_local
        self._thread_cell = _ThreadCell() if thread_local else Cell()
        self._greenlet_cells: WeakKeyDictionary[object, Cell] = WeakKeyDictionary()

    def for_caller(self) -> Cell:
        """Returns the cell of the calling thread or greenlet."""
        greenlet = _greenlets.current_greenlet() if self.thread_local else None
        if greenlet is None:
            return self._thread_cell
        return self._greenlet_cells.setdefault(greenlet, Cell())


type Entry = tuple[ref[Hold], ref[Owners], Cells]

acquired: dict[LockKey, Entry] = {}
"""For each held lock: its hold, its object's owners, and the cells. Those keep the lease alive if
the program discards the object, so that a new object can release it.
"""

_released_by_new_object: set[LockKey] = set()
"""The locks that the program has released through a new object. Discarding their objects is no
mistake, so it is not logged again.
"""

_MAX_FRAMES: Final = 6
"""How far a call may be from its job or generator, through helpers or our properties."""

_MAX_REMEMBERED_LOCKS: Final = 1024
"""`_released_by_new_object` is emptied at this size, as each lock may have another name."""


class Owners:
    """The callers of one `DistributedLock`, and their holds. It is dropped with that object.

    Attributes:
        cells: The hold of each thread and greenlet.
        is_shared: Whether the object has ever had two callers at a time.
        sole: The hold that any thread may release, if there is one.
    """

    def __init__(self, thread_local: bool) -> None:
        self.cells = Cells(thread_local)
        self.is_shared = False
        self.sole: Hold | None = None
        self._by_generator: WeakKeyDictionary[object, Hold] = WeakKeyDictionary()
        self._callers: set[_Caller] = set()
        self._calls = 0
        # How each caller's last acquire has ended. A hold would keep its caller alive.
        self._outcomes: WeakKeyDictionary[_Caller, _Outcome] = WeakKeyDictionary()

    def begin_acquire(self, hold: Hold, frame: FrameType | None) -> Entry:
        """Notes a call of `acquire`. Returns its entry for `acquired`, to add after the grant."""
        hold.number = self._calls = self._calls + 1
        self._outcomes[hold.caller] = hold.outcome
        if not self.is_shared:
            self._callers.add(hold.caller)
            if len(self._callers) > 1:
                self.is_shared, self.sole = True, None
        frames = _frames_from(frame)
        hold.calls = [(one.f_code, one.f_lasti) for one in frames]
        for generator in filter(None, (one.f_generator for one in frames)):
            hold.generators[id(generator)] = ref(generator)
            if not self._by_generator.setdefault(generator, hold).is_held():
                self._by_generator[generator] = hold
        return ref(hold), ref(self, partial(_handle_discard, hold.key)), self.cells

    def take_for_release(self, key: LockKey, frame: FrameType | None) -> Lease | None:
        """Ends the hold that the caller's `release()` is meant for, and returns its lease."""
        if not self._calls:
            # After an acquire of its own, the caller's `finally` could release an outer caller's.
            hold = self._find_discarded(key)
        elif self.cells.thread_local:
            caller = _this_caller()
            hold = self._find_own(key, caller, frame)
            if hold is not None and hold.caller is not caller and not hold.is_of_block:
                self._callers.discard(hold.caller)
        else:
            hold = self.cells.for_caller().hold
        return None if hold is None else hold.take_lease()

    def find_lease(self, key: LockKey, frame: FrameType) -> Lease | None:
        """Returns the lease of the generator around this frame, or else that of the thread."""
        hold = self.cells.for_caller().hold
        if self.cells.thread_local:
            if (own := self._find_by_generator(key, frame)) and own.lease is not None:
                return own.lease
            if hold and self._has_failed(caller := _this_caller()) and not hold.is_only_of(caller):
                return None
        return None if hold is None else hold.lease

    def _has_failed(self, caller: _Caller) -> bool:
        return caller in self._outcomes and self._outcomes[caller].has_failed

    def _find_by_generator(self, key: LockKey, frame: FrameType | None) -> Hold | None:
        if not ((is_closing := isinstance(sys.exception(), GeneratorExit)) or self._by_generator):
            return None
        for generator in filter(None, (one.f_generator for one in _frames_from(frame))):
            if (own := self._by_generator.get(generator)) and own.find_generator() is generator:
                return own
            # Python clears the weak references to a dropped generator before its `finally` runs.
            entry = acquired.get(key) if is_closing else None
            if entry and (own := entry[0]()) and id(generator) in own.generators:
                return own
        return None

    def _find_own(self, key: LockKey, caller: _Caller, frame: FrameType | None) -> Hold | None:
        own = self._find_by_generator(key, frame)
        if own is not None and own.lease is not None:
            return own
        has_failed = self._has_failed(caller) or (own is not None and own.outcome.has_failed)
        of_thread = self.cells.for_caller().hold
        for hold in (of_thread, None if self.is_shared else self.sole):
            if hold is not None and hold.lease is not None:
                if hold.is_only_of(caller):
                    return hold
                acquirer = hold.calls[0][0] if hold.calls else None
                has_acquire = _does_both(frame and frame.f_code)
                # A generator without a release of its own has acquired for its consumer.
                has_skipped = has_acquire and (hold.is_of_block or _does_both(acquirer))
                if hold.caller is caller:
                    return None if has_failed or has_skipped else hold
                is_direct = acquirer is not None and "acquire" in acquirer.co_names
                is_by_pool = not (is_direct or hold.generators)
                has_rival = is_by_pool and hold.number != self._calls
                has_skipped |= has_acquire and sys.exception() is not None and not is_by_pool
                if hold is not of_thread:
                    has_skipped |= any(map(hold.is_from_same_job, _frames_from(frame)))
                return None if has_failed or has_skipped or has_rival else hold
        return None

    def _find_discarded(self, key: LockKey) -> Hold | None:
        """Returns the hold that the caller has through an object that was since discarded."""
        if (entry := acquired.get(key)) is None or entry[1]() is not None:
            return None
        hold, is_shared = entry[0](), not (self.cells.thread_local or entry[2].thread_local)
        if hold is None or not (is_shared or hold.caller.id == current_caller()):
            return None
        if len(_released_by_new_object) >= _MAX_REMEMBERED_LOCKS:
            _released_by_new_object.clear()
        _released_by_new_object.add(key)
        return hold


def _frames_from(frame: FrameType | None) -> list[FrameType]:
    """Returns this frame and its nearest callers."""
    frames: list[FrameType] = []
    while frame is not None and len(frames) < _MAX_FRAMES:
        frames.append(frame)
        frame = frame.f_back
    return frames


def _read_state(generator: object, name: str) -> bool:
    """Reads an attribute that generators, coroutines and asynchronous generators name apart."""
    return any(getattr(generator, f"{kind}_{name}", None) for kind in ("gi", "cr", "ag"))


@lru_cache(256)
def _does_both(code: CodeType | None) -> bool:
    """Whether a function has the calls of `try: parse(); acquire() … finally: release()`."""
    if code is None or not {"acquire", "release"}.issubset(code.co_names):
        return False
    # The order of the bytecode would mislead: each early `return` has its copy of the `finally`.
    steps = sorted(dis.get_instructions(code), key=lambda step: step.line_number or 0)
    names = [step.argval for step in steps if step.opcode in dis.hasname]
    return "release" in names and "acquire" in names[: names.index("release")]


@lru_cache(256)
def _is_cleanup(code: CodeType, offset: int, acquire_offset: int) -> bool:
    """Whether the call at `offset` also runs after an error, and is not that which acquired."""
    steps = list(dis.get_instructions(code))
    calls = {step.offset: (step.opname, step.positions) for step in steps}
    if (call := calls.get(offset)) is None or call == calls.get(acquire_offset):
        return False
    # Python compiles a `finally` once for each way out. It also copies up to 4 steps that return.
    copies = [steps[at : at + 4] for at, other in enumerate(calls.values()) if other == call]
    returns = [any(step.opname.startswith(("RETURN", "RAISE")) for step in one) for one in copies]
    is_cleanup, is_handler = len(copies) > 1 and not all(returns), False
    # An `except`, and the end of a `with` after an error, may have no copy.
    for step in steps:
        if step.opname in ("PUSH_EXC_INFO", "CHECK_EXC_MATCH", "POP_EXCEPT"):
            is_handler = step.opname != "POP_EXCEPT"
        is_cleanup |= is_handler and step.positions == call[1]
    return is_cleanup


def _handle_discard(key: LockKey, discarded: ref[Owners]) -> None:
    """Handles a discarded object that has left its lock held, usually by a missed `release()`."""
    # The exit of the process discards every object, and releases its lease.
    if sys.is_finalizing() or (entry := acquired.get(key)) is None or entry[1] is not discarded:
        return
    if (hold := entry[0]()) is None or (lease := hold.lease) is None or not lease.is_held():
        acquired.pop(key, None)
        return
    if key not in _released_by_new_object:
        _events.logger.warning(
            "lock %r: its DistributedLock was discarded without release(), so the lock stays held "
            "for now; use `with`, or keep the object and release it in a `finally`",
            lease.name,
            extra=_events.log_extra(lease.name, fence=lease.fence),
        )
    if hold.waits:
        before_own_wait[key] = partial(_give_up_if_own, entry[0])
        if hold.work is not None:
            _work.report_end(hold.work, hold)


def _give_up_if_own(weak: ref[Hold]) -> None:
    """Drops a discarded object's lease if the caller has acquired it, and now waits for it."""
    if (hold := weak()) is not None and hold.caller.id == current_caller():
        hold.end_work()
