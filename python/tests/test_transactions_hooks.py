"""Which programs get the hooks of the frameworks, and what those find when they attach."""

from collections.abc import Callable

import pytest

from conftest import Program

pytestmark = [pytest.mark.ci, pytest.mark.unix("Celery does not support Windows")]

USE_DROP_INS = """
import asyncio, concurrent.futures.thread, os, sys, tempfile
import anyio.to_thread, celery, django, filelock, redis.asyncio, sqlalchemy.orm, valkey.asyncio
from django.conf import settings
from django.core import signals
from django.core.cache import caches

url = os.environ["FENCELOCK_URL"]
backends = {
    "fencelock.django.cache.RedisCache": {},
    "django_redis.cache.RedisCache": {"CLIENT_CLASS": "fencelock.django.redis.DefaultClient"},
    "django_valkey.cache.ValkeyCache": {"CLIENT_CLASS": "fencelock.django.valkey.DefaultClient"},
}
settings.configure(
    CACHES={one: {"BACKEND": one, "LOCATION": url, "OPTIONS": backends[one]} for one in backends}
)
import django_redis.client, django_valkey.client, django.db.backends.base.base
app = celery.Celery(broker="memory://", fixups=[])

def job():
    pass

app.task(name="plain")(job).apply()
libraries = "anyio asyncio celery concurrent django filelock redis sqlalchemy threading valkey"
modules = [one for name, one in sys.modules.items() if name.startswith(tuple(libraries.split()))]
values = [one for module in modules for one in vars(module).values()]
homes = {*modules, *(one for one in values if issubclass(type(one), type))}

def find_functions():
    found = {(home, name): one for home in homes for name, one in vars(home).items()}
    return {key: one for key, one in found.items() if type(one) in (type(lambda: 0), property)}

def find_listeners():
    own = (one for one in vars(celery.signals).values() if getattr(one, "receivers", None))
    return [[*one.receivers] for one in (signals.request_started, *own)], [*sys.meta_path]

functions, listeners = find_functions(), find_listeners()
import fencelock.filelock, fencelock.redis.asyncio, fencelock.valkey.asyncio
from fencelock.celery._queued import QueuedTask

async def main(path):
    for library, drop_in in ((redis, fencelock.redis), (valkey, fencelock.valkey)):
        with library.from_url(url) as theirs, drop_in.Lock(theirs, "a", 600):
            pass
        async with library.asyncio.from_url(url) as theirs, drop_in.asyncio.Lock(theirs, "a", 600):
            pass
    with fencelock.filelock.FileLock(path):
        pass
    async with fencelock.filelock.AsyncFileLock(path):
        pass

with tempfile.TemporaryDirectory() as folder:
    asyncio.run(main(f"{folder}/a.lock"))
for cache in caches.all():
    with cache.lock("a", timeout=600):
        pass
app.task(base=QueuedTask, name="queued")(job).apply(throw=True)
now = find_functions()
changed = [key for key in functions if now.get(key) is not functions[key]]
print(changed, find_listeners() == listeners)
"""


@pytest.mark.server
def test_the_drop_ins_change_no_library(program: Callable[[str], Program]) -> None:
    assert program(USE_DROP_INS).end() == (0, "[] True\n")


RUNNING_COMMIT = """
import fencelock, sqlalchemy, threading

logging.basicConfig()
engine = sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.NullPool)
steps = threading.Barrier(2)

def commit(driver):
    steps.wait()
    steps.wait()
    driver.commit()

def work():
    with engine.connect() as connection:
        connection.exec_driver_sql("CREATE TABLE log (id)")
        engine.dialect.do_commit = commit
        connection.commit()
        steps.wait()
        steps.wait()

threading.Thread(target=work).start()
steps.wait()
with fencelock.connect() as client:
    steps.wait()
    steps.wait()
    client.lock("a").acquire().release()
    print(client.list())
    steps.wait()
"""


@pytest.mark.file
def test_a_commit_that_runs_while_the_hooks_attach_keeps_no_later_lock(
    program: Callable[[str], Program],
) -> None:
    assert program(RUNNING_COMMIT).end() == (0, "[]\n")


BEGIN = {
    "django": """
import django
from django.conf import settings
from django.db import connection, transaction

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(DATABASES={"default": database})
django.setup()

@contextlib.contextmanager
def begin():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("CREATE TABLE log (id)")
        yield lambda: connection.connection
    connection.connection.close()
""",
    "sqlalchemy": """
import sqlalchemy.orm

engine = sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.NullPool)

@contextlib.contextmanager
def begin():
    with sqlalchemy.orm.Session(engine) as session, session.begin():
        result = session.execute(sqlalchemy.text("CREATE TABLE log (id)"))
        yield lambda: session.connection().connection
""",
}
"""Each framework's transaction, which has written, and yields a function that gets its driver."""

OLDER_DRIVER = """
def work(name, take):
    try:
        with begin() as get_driver:
            raw = take(get_driver())
            has_begun.wait()
            with fencelock.DistributedLock(name):
                if raw is not None:
                    raw.execute("INSERT INTO log VALUES (1)")
            with fencelock.connect() as client:
                ends[name] = "kept" if client.inspect(name).holders else "free"
    except fencelock.WouldDeadlockError as error:
        ends[name] = "refused" if "cursor" in str(error) else error

logging.basicConfig()
ends, has_begun = {}, threading.Barrier(len(TAKES))
threads = [threading.Thread(target=work, args=one) for one in TAKES.items()]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(*(ends[name] for name in TAKES))
"""

TAKES = {
    "nothing": "lambda driver: None",
    "cursor": "lambda driver: driver.cursor()",
    "connection": "lambda driver: driver",
}


@pytest.mark.file
@pytest.mark.parametrize(
    ("framework", "takes", "ends"),
    [
        ("django", "nothing cursor connection", "free kept kept"),
        ("sqlalchemy", "nothing", "free"),
        ("sqlalchemy", "cursor", "kept"),
        ("sqlalchemy", "connection", "kept"),
        ("sqlalchemy", "nothing cursor connection", "free refused refused"),
    ],
)
def test_a_driver_from_before_the_hooks_frees_no_lock_in_silence(
    program: Callable[[str], Program], framework: str, takes: str, ends: str
) -> None:
    chosen = ", ".join(f"{name!r}: {TAKES[name]}" for name in takes.split())
    start = f"import contextlib, threading, fencelock\nTAKES = {{{chosen}}}"
    assert program(start + BEGIN[framework] + OLDER_DRIVER).end() == (0, ends + "\n")
