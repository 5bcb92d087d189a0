"""Answers all requests with one idempotency key alike. Also copy clients.py.

The stored result expires a day after the last request with that idempotency key. Build the `key`
argument by joining the caller's account id and the `Idempotency-Key` header. Build the `request`
argument from the HTTP method, path and body. fencelock's `once` can't replace this recipe, because
it doesn't store the job's result.

`handle` can run twice, because applying its effect and storing its result are two separate writes.
For one key, `handle` receives the same request id each time. Use the request id to avoid doing the
work twice. In a database, insert the id into a unique column, in the same transaction as your
change. With a payment provider, send the id as the idempotency key.

What can go wrong:

- Commit inside `handle`. If a transaction surrounds the call, it keeps the lock, but its rollback
  doesn't remove the stored result.
- Outage: the call waits until its `timeout` expires, and then raises `UnavailableError` without
  calling `handle`. If the outage begins during `handle`, the call fails, and a retry might call
  `handle` again.
- If the lease is lost while `handle` runs, `idempotent` discards the result, and raises
  `LockLostError`. So even if `handle` runs again, all successful callers get the same result.
- Crash, or an error in `handle`: the next request with this key calls `handle` again. If a failure
  is final, such as a declined card, have `handle` return the failure instead of raising an error.
  It is then stored as the result.
- Respond with 422 to a `KeyReusedError`, with 409 to an `AcquireTimeoutError`, and with 503 to an
  outage or a lost lease.
"""

from collections.abc import Callable
from hashlib import sha256

import fencelock
from clients import locks, r


class KeyReusedError(Exception):
    pass


def idempotent(key: str, request: str, handle: Callable[[str], str]) -> str:
    request_id, digest = (sha256(text.encode()).hexdigest() for text in (key, request))
    record = f"result:{request_id}"
    keep = ("EXPIRE", record, 86_400)
    with locks.lock(f"request:{request_id}", ttl=10).acquire(timeout=30) as lease:
        data = fencelock.fenced(r, lease)
        [_, _, [first, result]] = data.run(
            ("HSETNX", record, "digest", digest), keep, ("HMGET", record, "digest", "result")
        )
        if first != digest:
            raise KeyReusedError("this key was used for another request")
        if result is None:
            result = handle(request_id)
            data.run(("HSET", record, "digest", digest, "result", result), keep)
        return str(result)
