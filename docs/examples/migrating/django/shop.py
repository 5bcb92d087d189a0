"""A view that lets one request at a time pay an invoice."""

from django.core.cache import cache
from django.http import HttpRequest, HttpResponse
from django.urls import path
from redis.exceptions import LockError


def pay(request: HttpRequest, invoice: int) -> HttpResponse:
    try:
        with cache.lock(f"invoice:{invoice}", timeout=60, blocking_timeout=0.2):
            return HttpResponse("paid")
    except LockError:
        return HttpResponse("another request is paying", status=409)


urlpatterns = [path("pay/<int:invoice>", pay)]
