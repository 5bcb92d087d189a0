"""Tells a new thread under which lent leases it starts. Importing this module installs the hook.

The thread would otherwise read, unnoticed, past the transaction that has lent such a lease.
"""

import sys
from collections.abc import Callable
from contextvars import Context
from threading import Thread
from typing import Any

from fencelock._frameworks._wrapping import install
from fencelock._transactions._holds import holders, starters
from fencelock._transactions._transaction import keepers


def _start(method: Callable[[Thread], None], thread: Any) -> None:  # noqa: ANN401
    # A thread that inherits the caller's context, or has been given one, keeps that.
    if keepers and thread._context is None and not sys.flags.thread_inherit_context:
        thread._context = Context()
        thread._context.run(starters.set, (*starters.get(), *holders.get()))
    method(thread)


install((Thread, "start", _start))
