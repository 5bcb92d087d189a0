"""Tells whether the program has got a driver's connection or cursor, whose statements are unseen.

The hooks notice when a framework *exposes* such an object. But nothing records that for the time
before they attached. So they then ask the garbage collector, once, who refers to the driver of each
open connection. A reference that is not recognised counts as the program's.
"""

# ruff: noqa: ANN401

import gc
import sys
from collections import Counter
from typing import Any, Final

from fencelock._frameworks._statements import ACTIVE, read_status

IS_EXPOSED: Final = "_fencelock_is_exposed"
"""The attribute of a framework's connection that is true once the program has got its driver.

The program may keep that, or a cursor. So until the connection closes, its transactions count as
used under each lock.
"""

IS_BUSY: Final = "_fencelock_is_busy"
"""The attribute of a framework's connection that is true while the framework uses the driver."""


def call_unexposed(method: Any, owner: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Wraps a method of a connection, or of Django's cursor, that uses the driver itself."""
    state = vars(vars(owner).get("db", owner))
    was_busy, state[IS_BUSY] = state.get(IS_BUSY), True
    try:
        return method(owner, *args, **kwargs)
    finally:
        state[IS_BUSY] = was_busy


def find_instances(kind: type) -> list[Any]:
    """Returns the objects of a class and its subclasses, of all threads."""
    kinds = [kind]
    for one in kinds:
        kinds += one.__subclasses__()
    return [one for one in gc.get_referrers(*kinds) if issubclass(type(one), kind)]


def is_exposed(layers: list[Any], *, is_idle: bool = False) -> bool:
    """Whether anything but the frameworks and the driver refers to a connection or its cursors.

    Args:
        layers: The driver's connection, after its proxies. The caller must have no other reference.
        is_idle: Whether the connection is known not to be running a statement, whose variables
            would look like the program's.
    """
    # SQLite's cache of statements is one of `functools`.
    packages = ("django.", "sqlalchemy.", "functools", type(layers[-1]).__module__.split(".")[0])

    def is_library(one: object) -> bool:
        # Some objects keep their attributes in a dictionary, which only its keys tell apart.
        if type(one) is dict:
            return any(key in one for key in ("settings_dict", "_dbapi_connection", "__wrapped__"))
        return one is layers or str(type(one).__module__).startswith(packages)

    first_cursor = len(layers)
    layers += [one for one in gc.get_referrers(*layers) if hasattr(type(one), "fetchone")]
    known = Counter(map(id, gc.get_referents(*filter(is_library, gc.get_referrers(*layers)))))
    counts = [known[id(one)] for one in layers]
    # The argument of `getrefcount` is one more reference.
    is_held = [sys.getrefcount(layers[at]) > count + 1 for at, count in enumerate(counts)]
    is_running = any(is_held[first_cursor:]) or read_status(layers[first_cursor - 1]) == ACTIVE
    # Only `layers` is known to refer to a cursor that the program has made.
    return 1 in counts[first_cursor:] or (any(is_held) and (is_idle or not is_running))
