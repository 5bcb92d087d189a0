"""The module that pickles name for `Provider` and `Server`, which a `DistributedLock` contains."""

from fencelock._redis._clients import Provider, Server

__all__ = ["Provider", "Server"]
