"""Refreshes an OAuth token once for all callers. Also copy clients.py.

When a user logs in, store a JSON object in the Redis key `oauth:ACCOUNT`, with the fields
`access_token`, `refresh_token` and `expires_at` (in seconds since 1970). Your `refresh` function
sends the refresh token to the provider, and returns the provider's JSON response. `refresh` should
raise an error if the provider refuses. The recipe raises an error if the account is not logged in.

An access token is normally refreshed a minute before it expires. If the provider issues tokens that
last less than ten minutes, the recipe refreshes each token after 90 % of its lifetime. If the
provider's `expires_in` field is not a positive number, the recipe assumes a lifetime of five
minutes.

If you change `store` to write in the caller's database transaction, other callers wait for that
transaction's commit.

The recipe deliberately stores new OAuth tokens without checking the fencing token. A holder that
has lost its lease may have the only valid refresh token. Instead, the recipe writes the new OAuth
tokens only if Redis still has the old ones. So if the user logs out or logs in again during a
refresh, the recipe writes nothing.

What can go wrong:

- Outage: if Redis is unreachable before the refresh, the call fails without using the refresh
  token. If the outage begins after the refresh, the call tries for at least a minute to store the
  new tokens. If they can't be stored, the user has to log in again.
- Loss: if the lease is lost during a refresh, the call still stores the new OAuth tokens and
  returns the access token. Until the new tokens are stored, another caller can get the lock and
  read the old refresh token. The provider then receives the same refresh token twice. To reduce
  this risk, let `refresh` time out after about 10 s, well before the lock's TTL of 30 s ends.
- Crash: if a holder crashes during a refresh, the next holder tries again with the old refresh
  token. If the provider has already replaced that token, the user has to log in again. No lock can
  prevent this, but some providers still accept the old token for a short time.
- Never cancel a refresh. When a lease is lost, `fencelock.aio` cancels the code inside `async
  with`. So in asyncio, run the synchronous recipe on an executor thread, which can't be cancelled.
- Redis must persist its data. Even with persistence, a fail-over can lose the last write. If you
  keep the tokens in an SQL database, implement `store` as `UPDATE … WHERE refresh_token = :old`.
"""

import contextlib
import json
import time
from collections.abc import Callable
from typing import Any

import fencelock
import redis
from clients import locks, r

REPLACE = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end"


def access_token(account: str, refresh: Callable[[str], dict[str, Any]]) -> str:
    key = f"oauth:{account}"
    if is_fresh(tokens := json.loads(r[key])):
        return str(tokens["access_token"])
    lease = locks.lock(f"refresh:{account}", ttl=30).acquire(timeout=45)
    try:
        [old] = fencelock.fenced(r, lease).run(("GET", key))  # an earlier holder may have refreshed
        if not is_fresh(tokens := json.loads(old)):
            asked_at = time.time()
            new = refresh(tokens["refresh_token"])
            if not new.get("access_token"):
                raise RuntimeError(f"the provider has sent no access token: {new.get('error')}")
            tokens["access_token"] = new["access_token"]
            tokens["refresh_token"] = new.get("refresh_token") or tokens["refresh_token"]
            try:
                lifetime = max(0, float(new["expires_in"])) or 300
            except KeyError, TypeError, ValueError:
                lifetime = 300
            tokens["expires_at"] = asked_at + lifetime
            tokens["margin"] = min(60, lifetime / 10)
            store(key, old, json.dumps(tokens))
        return str(tokens["access_token"])
    finally:
        with contextlib.suppress(fencelock.FencelockError):
            lease.release()


def is_fresh(tokens: dict[str, Any]) -> bool:
    return time.time() < float(tokens["expires_at"] - tokens.get("margin", 60))


def store(key: str, old: str, new: str) -> None:
    for _ in range(60):  # `new` has the only valid refresh token
        with contextlib.suppress(redis.RedisError):
            r.eval(REPLACE, 1, key, old, new)
            return
        time.sleep(1)
    r.eval(REPLACE, 1, key, old, new)
