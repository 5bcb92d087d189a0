"""Tasks that are not queued twice. Each one runs until a test lets it end."""

import os

import redis
from celery import Celery
from celery_once import QueueOnce
from celery_singleton import Singleton

URL = os.environ["REDIS_URL"]
app = Celery("tasks", broker=URL, backend=URL)
app.conf.ONCE = {"backend": "celery_once.backends.Redis", "settings": {"url": URL}}
r = redis.Redis.from_url(URL, socket_timeout=None)


def work(name: str) -> str:
    r.rpush(f"begun:{name}", 1)
    r.blpop([f"end:{name}"])
    return name


@app.task(base=Singleton, unique_on=["customer"])  # type: ignore[untyped-decorator]
def send_invoice(customer: int, urgent: bool = False) -> str:
    return work(f"invoice-{customer}")


@app.task(base=QueueOnce, once={"keys": ["day"]})  # type: ignore[untyped-decorator]
def report(day: str, urgent: bool = False) -> str:
    return work(f"report-{day}")
