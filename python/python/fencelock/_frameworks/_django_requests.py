"""Reports the requests of Django, which end the leases that they have discarded.

Importing this module connects the listeners.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

from django.core.signals import request_finished, request_started

from fencelock._scopes import _work

request_started.connect(lambda **_signal: _work.begin_request(), weak=False)
request_finished.connect(lambda **_signal: _work.end_request(), weak=False)
