"""`Holder` and `Inspection`, which describe a lock for `Client.inspect` and for a timeout."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from fencelock import _native
from fencelock._secrets import hiding_in_repr


@hiding_in_repr
@dataclass(frozen=True, slots=True)
class Holder:
    """A client that holds a lock.

    Attributes:
        id: A short hash of the owner token. It stays the same for one lease.
        foreign: Whether the holder is a client of another library.
        fence: The fencing token; None for a foreign holder.
        ttl: The lease's TTL in seconds; None for a foreign holder.
        remaining: How many seconds the lease lasts without renewal; None if it has no end.
        label: The holder's label; by default its host and process.
        slot: The holder's slot; 0 for a lock without slots.
    """

    id: str
    foreign: bool
    fence: int | None
    ttl: float | None
    remaining: float | None
    label: str
    slot: int = 0


@hiding_in_repr
@dataclass(frozen=True, slots=True, init=False)
class Inspection:
    """The holders and waiters of a lock.

    Attributes:
        name: The lock's name.
        holders: The holders; empty if the lock is free. An exclusive lock has at most one.
        waiters: The number of waiters in the queue. It includes dead ones not yet noticed.
        holder: The first holder; None if the lock is free.
    """

    name: str
    holders: tuple[Holder, ...]
    waiters: int
    holder: Holder | None = field(init=False, repr=False, compare=False)

    def __init__(
        self,
        name: str,
        holders: Iterable[Holder] | Holder | None = (),
        waiters: int = 0,
        *,
        holder: Holder | None = None,
    ) -> None:
        """Creates an inspection from all holders or from a single one, such as for a test."""
        if isinstance(holders, Holder):
            holders = (holders,)
        known = tuple(holders or ()) or (() if holder is None else (holder,))
        parts = {"name": name, "holders": known, "waiters": waiters}
        for part, value in (parts | {"holder": known[0] if known else None}).items():
            object.__setattr__(self, part, value)


# Pickles name these classes by their public module.
Holder.__module__ = Inspection.__module__ = "fencelock.client"


def to_inspection(name: str, parts: _native._InspectionParts) -> Inspection:
    """Converts the engine's response to an `Inspection`."""
    holders, waiters = parts
    return Inspection(name, tuple(Holder(*holder) for holder in holders), waiters)
