"""Detects that this process is a forked child, even if Python's fork hooks did not run.

uWSGI forks in C, and runs none of Python's hooks by default. The engine detects every fork. It also
detects a daemon that closes all descriptors, and treats it as a child.
"""

import os
from collections.abc import Callable

from fencelock import _native

generation = _native.fork_generation()
"""The engine's fork generation at the last `check_for_fork`. It changes in each forked child."""
_child_hooks: list[Callable[[], object]] = []


def after_fork[HookT: Callable[[], object]](hook: HookT) -> HookT:
    """Registers a hook that discards the parent's threads and descriptors in a forked child."""
    _child_hooks.append(hook)
    return hook


def check_for_fork() -> int:
    """Runs the `after_fork` hooks if the process has forked. Returns the fork generation."""
    global generation
    now = _native.fork_generation()
    if now != generation:
        generation = now
        for hook in _child_hooks:
            hook()
    return now


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=check_for_fork)
