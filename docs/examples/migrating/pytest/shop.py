"""Settles orders. The client is made at import, with the server from FENCELOCK_URL."""

import fencelock

client = fencelock.connect(lazy=True)


def settle(order: int) -> int | None:
    """Returns the fencing token of the work; None if another process is at it."""
    lease = client.lock(f"order-{order}").try_acquire()
    if lease is None:
        return None
    with lease:
        return lease.fence
