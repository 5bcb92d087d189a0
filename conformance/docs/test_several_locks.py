"""Runs the statement and the Rust program for several locks of docs/guides/lock-kinds.md.

The examples in the other languages run with the rest of their language's.
"""

import os
import signal
import subprocess

import fencelock
import psycopg
import pytest
import redis
from pages import marked
from programs import HANG_LIMIT, PYTHON, run, rust_program

CLAIMED = {"several/check.sql"}

# Takes three locks, and makes a sale under them for each line of its input.
SELLER = """
import sys

import fencelock
import psycopg

url, statement = sys.argv[1:]
with fencelock.connect(url) as client, psycopg.connect(url, autocommit=True) as db:
    leases = client.lock_all([client.lock(f"item-{n}", ttl=300) for n in (1, 2, 3)]).acquire()
    arguments = [[lease.name for lease in leases], [lease.fence for lease in leases]]
    for _ in sys.stdin:
        try:
            with db.transaction():
                db.execute("INSERT INTO sale DEFAULT VALUES")
                psycopg.RawCursor(db).execute(statement, arguments)
            print("sold", flush=True)
        except psycopg.Error as error:
            print(error.sqlstate, error.diag.message_primary, flush=True)
"""


def test_statement_refuses_a_frozen_holder_that_has_lost_its_second_lock(postgres_url: str) -> None:
    command = [*PYTHON, "-c", SELLER, postgres_url, marked()["several/check.sql"]]
    with (
        fencelock.connect(postgres_url) as client,
        psycopg.connect(postgres_url, autocommit=True) as db,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as seller,
    ):
        try:
            assert seller.stdin
            assert seller.stdout
            db.execute("CREATE TABLE sale (id serial)")
            print(file=seller.stdin, flush=True)
            assert seller.stdout.readline() == "sold\n"

            seller.send_signal(signal.SIGSTOP)
            os.waitpid(seller.pid, os.WUNTRACED)
            assert client.force_release("item-2")
            with client.lock("item-2", ttl=300):
                seller.send_signal(signal.SIGCONT)
                output, _ = seller.communicate("\n", HANG_LIMIT)
        finally:
            seller.kill()
        assert output.startswith('FL001 the lock "item-2" is not held')
        assert db.execute("SELECT count(*) FROM sale").fetchone() == (1,)


# The examples in Rust need a build of their own. Lint compiles them.
@pytest.mark.long
def test_rust_checkout_sells_each_item_of_its_cart(redis_url: str) -> None:
    run([rust_program("checkout")], env={"FENCELOCK_URL": redis_url})
    with redis.Redis.from_url(redis_url) as data:
        assert data.mget("stock:item-2", "stock:item-7", "item-2") == [b"-1", b"-2", None]
