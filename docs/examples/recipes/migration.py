"""Migrates a database at start-up. Also copy clients.py.

Every instance calls `migrate` before it serves requests. One instance applies the missing steps,
and the other instances wait without a timeout. Your `version` function reads the number of the last
applied step from your database, and returns 0 if there is none.

Your `apply` function must apply a step and record the step's number in the same transaction. Use a
`migrations` table whose primary key is the step number. Begin each transaction by inserting the
step's number into that table. The database then refuses a second run of the step. Step 1 is the
exception: it must create the `migrations` table before it can insert its row. MySQL implicitly
commits the transaction at each schema change. So on MySQL, write steps that are safe to run twice,
and insert the step number last.

What can go wrong:

- Inside a transaction, the lock lasts until the commit, and the wait ends after 20 s. Give a longer
  timeout there.
- If Redis is down, an instance whose schema is up to date still starts. If an instance has to run a
  migration, it waits until Redis is back.
- If the lease is lost, the holder finishes its current step, and raises `LockLostError` once it
  notices the loss. The next holder may begin the same step, and one of the two instances then fails
  with a primary key violation. If an instance fails, let it exit and restart.
- If the holder crashes, or a step fails, the next instance resumes at the first uncommitted step.
- Your `version` function must see the previous holder's last commit. So query the primary database,
  in a transaction that begins after you acquire the lock.
"""

from collections.abc import Callable

import fencelock
from clients import locks


def migrate(
    latest: int, version: Callable[[], int], apply: Callable[[int, fencelock.Lease], object]
) -> None:
    if version() >= latest:
        return
    with locks.lock("migration", ttl=30, outlast_outage=True) as lease:
        while (done := version()) < latest:  # an earlier holder may have applied steps
            lease.check()
            apply(done + 1, lease)
