"""Reports the requests of Django, which end the leases that they have discarded.

Importing this module connects the listeners.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

from django.core.signals import request_finished, request_started

from fencelock._scopes import _work


def _begin(**_signal: object) -> None:
    _work.begin_request()


def _end(**_signal: object) -> None:
    _work.end_request()


request_started.connect(_begin)
request_finished.connect(_end)
