"""Runs Django's `cache.lock(...)` on fencelock, by changing one setting.

- django-redis: `"CLIENT_CLASS": "fencelock.django.redis.DefaultClient"`
- django-valkey: `"CLIENT_CLASS": "fencelock.django.valkey.DefaultClient"`
- Django's own cache: `"BACKEND": "fencelock.django.cache.RedisCache"`

Locks use the cache's server, and the keys of the cache's own locks. For other options, set
`"FENCELOCK_CLIENT": fencelock.connect(..., lazy=True)` beside `"BACKEND"`. There,
`"FENCELOCK_RENEW": True` renews the cache's locks, so that they end with their process. It refuses
a lock with a `timeout`: take that from a second cache with the same `LOCATION` and `KEY_PREFIX`.

If you have your own cache client class, add `LockMixin` as its first base class. Import `LockMixin`
from fencelock's module for your cache backend, such as `fencelock.django.redis`. If you have your
own lock class, the cache uses that class instead of the drop-in. Derive your class from
`fencelock.redis.Lock`.
"""
