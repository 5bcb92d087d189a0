"""The common part of `fencelock.redis` and `fencelock.valkey`. It imports neither library."""
