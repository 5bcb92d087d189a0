"""Tells a new thread under which locks it starts. Importing this module installs the hook.

The thread would otherwise read, unnoticed, past a transaction that has lent one of those leases.
"""

import sys
from contextvars import Context
from threading import Thread
from typing import Any

from fencelock._frameworks._wrapping import install
from fencelock._transactions._holds import holders, starters


def _start(method: Any, thread: Any) -> None:  # noqa: ANN401
    # A thread that inherits the caller's context, or has been given one, keeps that.
    if getattr(thread, "_context", ...) is None and not sys.flags.thread_inherit_context:
        thread._context = Context()
        thread._context.run(
            starters.set, (*(one for one in starters.get() if one[0]()), *holders.get())
        )
    method(thread)


install((Thread, "start", _start))
