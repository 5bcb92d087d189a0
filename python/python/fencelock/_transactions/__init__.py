"""Keeps a lock that is released inside a database transaction until that transaction ends."""
