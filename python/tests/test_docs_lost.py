"""The documentation's web services confirm a committed payment even if the lease is then lost."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import HANG_LIMIT

FILE = re.compile(r"^<!-- (\S+) -->\n```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PAGE = Path(__file__).parents[2] / "docs/integrations/python.md"

DJANGO = """
import django
from django.conf import settings

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["billing"], ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"],
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
)
django.setup()
from billing import views
from billing.models import Invoice
from django.db import connection
from django.test import Client
from django.urls import path

urlpatterns = [path("<int:number>/pay", views.pay)]
with connection.schema_editor() as editor:
    editor.create_model(Invoice)
Invoice.objects.create(id=17)
release = views.client.force_release

losses = []
connection.connection.set_trace_callback(
    lambda sql: sql == "COMMIT" and losses.append(release("invoice-17"))
)
answer = Client().post("/17/pay")
assert losses == [True]
print(answer.status_code, Invoice.objects.get().paid)
"""

FASTAPI = """
import asyncio, json
import app, fencelock
from fencelock import aio

fence = aio.Lease.fence.fget

def lose(lease):
    fencelock.connect().force_release(lease.name)
    return fence(lease)

async def main():
    aio.Lease.fence, sent = property(lose), []

    async def receive():
        return {"type": "http.request", "body": b""}

    async def send(message):
        sent.append(message)

    async with app.app.router.lifespan_context(app.app) as state:
        request = {"type": "http", "method": "POST", "path": "/invoices/17/pay", "headers": []}
        await app.app(request | {"query_string": b"", "state": state}, receive, send)
    print(sent[0]["status"], json.loads(sent[1]["body"])["fence"] > 0)

asyncio.run(main())
"""


@pytest.mark.file
@pytest.mark.parametrize("service", [DJANGO, FASTAPI], ids=["django", "fastapi"])
def test_a_payment_is_confirmed_although_the_lease_is_lost(
    service: str, url: str, tmp_path: Path
) -> None:
    for name, code in FILE.findall(PAGE.read_text()):
        file = tmp_path / name.partition("/")[2]
        file.parent.mkdir(exist_ok=True)
        file.write_text(code)
    result = subprocess.run(
        [sys.executable, "-c", service],
        env=os.environ | {"FENCELOCK_URL": url, "PYTHONPATH": path(tmp_path)},
        capture_output=True,
        text=True,
        timeout=HANG_LIMIT,
        check=False,
    )
    assert result.stdout == "200 True\n", result.stderr


def path(folder: Path) -> str:
    return os.pathsep.join([str(folder), *filter(None, [os.environ.get("PYTHONPATH")])])
