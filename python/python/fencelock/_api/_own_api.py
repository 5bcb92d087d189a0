"""Attaches the hooks of the frameworks at the first use of fencelock's own API.

Drop-ins share modules with that API, but need no hooks. So a package imports the API's names only
when the program asks for them.
"""

import importlib
from collections.abc import Callable
from typing import Any

attach_hooks: Callable[[], None] = lambda: None  # noqa: E731
"""`_frameworks.attach`, which is in a higher layer. The package sets it."""


def look_up(package: dict[str, Any], module: str, name: str) -> object:
    """Attaches the hooks, and imports a name from a module into the globals of a package."""
    attach_hooks()
    package[name] = found = getattr(importlib.import_module(module, package["__name__"]), name)
    return found
