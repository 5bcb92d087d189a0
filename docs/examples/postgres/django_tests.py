import os
import sys
from types import ModuleType
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import OperationalError, transaction
from django.test.runner import DiscoverRunner

# EXAMPLE

url = urlsplit(os.environ["DATABASE_URL"])
database = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}})
django.setup()

# Stands for the application, whose client locks in the real database.
billing = sys.modules["billing"] = ModuleType("billing")
views = billing.views = sys.modules["billing.views"] = ModuleType("billing.views")
real = views.client = fencelock.connect(url.geturl(), lazy=True)


def pay(client):
    lease = client.lock("invoice-17").acquire(timeout=5)
    with lease, transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SELECT fencelock.check(%s, %s)", [lease.name, lease.fence])


class Payments(LockingTestCase):
    def test_checks_one_name_twice(self):
        pay(views.client)
        pay(views.client)

    def test_refuses_a_lease_of_the_real_database(self):
        with self.assertRaises(OperationalError) as caught:
            pay(real)
        self.assertEqual(caught.exception.__cause__.sqlstate, "FL001")


class EachTestStartsAfresh(LockingTestCase):
    def test_first(self):
        self.assertTrue(views.client.once("fees", "2026-12", lambda lease: None))
        lease = views.client.lock("report@2026-12").acquire(timeout=5)
        with lease, connection.cursor() as cursor:
            cursor.execute("SELECT fencelock.done(%s, %s)", [lease.name, lease.fence])

    test_second = test_first


with real:
    sys.exit(DiscoverRunner(interactive=False).run_tests(["__main__"]))
