"""Tracks the blocks and transactions that hold a lease, to refuse deadlocks and late commits."""
