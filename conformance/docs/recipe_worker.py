"""Calls the functions of one recipe for test_recipes.py: `recipe_worker.py MODULE`.

Each line of input is a call: the function's name and its arguments, in JSON. An argument such as
"@compute" stands for a callback, which reports its arguments and waits for the test's answer. Each
line of output is an event: a callback's name, "returned" or "raised", and its values.
recipe_worker.mjs does the same in Node.
"""

from __future__ import annotations

import importlib
import json
import sys
import threading
from functools import partial
from typing import Any

import fencelock


def report(*event: object) -> None:
    print(json.dumps(event), flush=True)


def ask(name: str, *arguments: object) -> object:
    leases = [one for one in arguments if isinstance(one, fencelock.Lease)]
    report(name, *(one for one in arguments if one not in leases))
    action, value = json.loads(sys.stdin.readline())
    if action == "raise":
        raise RuntimeError(value)
    if action == "return after loss":
        lost = threading.Event()
        leases[0].on_lost(lambda _: lost.set())
        lost.wait()
    return value


def ask_before_next_release() -> None:
    release = fencelock.Lease.release

    def ask_and_release(lease: fencelock.Lease) -> None:
        fencelock.Lease.release = release  # type: ignore[method-assign]
        ask("release")
        release(lease)

    fencelock.Lease.release = ask_and_release  # type: ignore[method-assign,assignment]


def to_argument(value: Any) -> Any:
    return partial(ask, value[1:]) if isinstance(value, str) and value.startswith("@") else value


def main(module: str) -> None:
    functions = vars(importlib.import_module(module)) | {
        "ask_before_next_release": ask_before_next_release
    }
    while line := sys.stdin.readline():
        name, *arguments = json.loads(line)
        try:
            report("returned", functions[name](*map(to_argument, arguments)))
        except Exception as error:
            print(repr(error), file=sys.stderr)
            report("raised", type(error).__name__)


if __name__ == "__main__":
    main(sys.argv[1])
