"""Reads and uses the program's own client of redis-py or valkey-py, without importing either."""
