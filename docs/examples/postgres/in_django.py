import os
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import connection, models, transaction

import fencelock

url = urlsplit(os.environ["DATABASE_URL"])
database = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}})
django.setup()


class Invoice(models.Model):
    paid = models.BooleanField()

    class Meta:
        app_label = "billing"
        db_table = "invoice"


with fencelock.connect(url.geturl()) as locks:
    # EXAMPLE
connection.close()
