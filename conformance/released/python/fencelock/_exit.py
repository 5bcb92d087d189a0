from __future__ import annotations
import atexit
from fencelock import _events, _workers, client
from fencelock._drop_in import holdings

@atexit.register
def _leave() -> None:
    ...
_workers.leave = _leave
