"""A pytest plugin that loads django-redis's settings with our client and the private server."""

import os
from importlib import import_module
from urllib.parse import urlsplit

from django.conf import settings


def pytest_configure() -> None:
    cache = import_module(f"settings.{os.environ['THEIR_SETTINGS']}").CACHES["default"]
    server = f"redis://127.0.0.1:{os.environ['REDIS_PORT']}"
    cache["LOCATION"] = [f"{server}?{urlsplit(url).query}" for url in cache["LOCATION"]]
    name = cache["OPTIONS"]["CLIENT_CLASS"].rpartition(".")[2]
    cache["OPTIONS"]["CLIENT_CLASS"] = f"fencelock.django.redis.{name}"
    settings.configure(CACHES={"default": cache})
