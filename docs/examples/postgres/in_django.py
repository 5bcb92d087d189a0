import os
import sys
from contextlib import closing, suppress
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import DatabaseError, InternalError, OperationalError, connection, models, transaction
from serving import serve

import fencelock

driver = os.environ["DRIVER"]
if driver == "psycopg2":
    sys.modules["psycopg"] = None  # Django would prefer psycopg 3.

url = urlsplit(os.environ["DATABASE_URL"])
database = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}})
django.setup()


class Invoice(models.Model):
    total = models.IntegerField()

    class Meta:
        app_label = "billing"
        db_table = "invoice"


def request():
    with closing(connection):
        invoice = Invoice.objects.get(id=17)
        lease = locks.lock("invoice-17").acquire()
        try:
            with transaction.atomic(), connection.cursor() as cursor:
                invoice.refresh_from_db()
                invoice.total += 5
                invoice.save()
                cursor.execute("SELECT fencelock.check(%s, %s)", [lease.name, lease.fence])
        finally:
            with suppress(fencelock.FencelockError):
                lease.release()


def sqlstate(error):
    documented = InternalError if driver == "psycopg2" else OperationalError
    return error.__cause__.diag.sqlstate if isinstance(error, documented) else repr(error)


with fencelock.connect(url.geturl()) as locks:
    serve(request, DatabaseError, sqlstate)
