"""Replaces methods of a framework.

Listeners would not do. Django has no signals for transactions. SQLAlchemy's events come before the
database has acted, miss changes of objects, and slow every statement. And adding a listener fails
the threads that are running the other listeners, whereas setting an attribute is atomic.
"""

import functools
from collections.abc import Callable
from typing import Any

type Hook = tuple[type, str, Callable[..., Any]]
"""A class, the name of its method or property, and a function that gets the original first."""


def _wrap(original: Any, hook: Callable[..., Any]) -> object:  # noqa: ANN401
    if isinstance(original, property):
        return property(functools.partial(hook, original.fget), doc=original.__doc__)
    return functools.wraps(original)(lambda *args, **kwargs: hook(original, *args, **kwargs))


def install(*hooks: Hook) -> None:
    """Installs all hooks, or none if the framework lacks a method.

    Other threads may be in transactions meanwhile, so list the hooks that end those first.
    """
    wrappers = [(owner, name, _wrap(getattr(owner, name), hook)) for owner, name, hook in hooks]
    for owner, name, wrapper in wrappers:
        setattr(owner, name, wrapper)
