"""The check of Python's layers finds each kind of forbidden import, and nothing else."""

from __future__ import annotations

from pathlib import Path

import pytest
from layers import find_extension_errors, find_python_errors

MODULES = ["__init__.py", "client.py", "lock.py", "errors.py", "_api/__init__.py", "_api/_base.py"]
UPWARD = "imports fencelock.lock from above"


def errors_with(folder: Path, sources: dict[str, str]) -> list[str]:
    package = folder / "fencelock"
    for file, source in (dict.fromkeys(MODULES, "") | sources).items():
        (package / file).parent.mkdir(parents=True, exist_ok=True)
        (package / file).write_text(source)
    return find_python_errors(package)


@pytest.mark.parametrize(
    "source",
    [
        "import os\nfrom fencelock.errors import FencelockError",
        "from fencelock import _api, errors",
        "logging.getLogger('fencelock.lock'), sys.modules.get('fencelock.errors')",
        "if TYPE_CHECKING:\n    from fencelock.lock import Lock",
    ],
)
def test_an_import_from_below_or_for_types_passes(tmp_path: Path, source: str) -> None:
    assert errors_with(tmp_path, {"_api/_base.py": source}) == []


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("import fencelock.lock", f"1: {UPWARD}"),
        ("from fencelock.lock import Lock", f"1: {UPWARD}"),
        ("from fencelock import errors, lock", f"1: {UPWARD}"),
        ("from ..lock import Lock", f"1: {UPWARD}"),
        ("from fencelock import Lock", "1: imports fencelock from above"),
        ("class A:\n    def f(self):\n        from fencelock.lock import Lock", f"3: {UPWARD}"),
        ("importlib.import_module('fencelock.lock')", f"1: {UPWARD}"),
        ("import_module('..lock', __package__)", f"1: {UPWARD}"),
        ("import_module(name='fencelock.lock')", f"1: {UPWARD}"),
        ("__import__('fencelock.lock')", f"1: {UPWARD}"),
        ("sys.modules['fencelock.lock']", f"1: {UPWARD}"),
        ("sys.modules.get('fencelock.lock')", f"1: {UPWARD}"),
        ("if not TYPE_CHECKING:\n    import fencelock.lock", f"2: {UPWARD}"),
        ("if TYPE_CHECKING:\n    pass\nelse:\n    import fencelock.lock", f"4: {UPWARD}"),
    ],
)
def test_an_upward_import_fails(tmp_path: Path, source: str, error: str) -> None:
    assert errors_with(tmp_path, {"_api/_base.py": source}) == [f"_api/_base.py:{error}"]


def test_a_cycle_within_a_layer_fails(tmp_path: Path) -> None:
    sources = {
        "client.py": "from fencelock.lock import Lock",
        "lock.py": "def f():\n    from fencelock.client import Client",
    }
    assert errors_with(tmp_path, sources) == [
        "a cycle of imports: fencelock.client -> fencelock.lock -> fencelock.client"
    ]


def test_a_module_without_a_layer_fails(tmp_path: Path) -> None:
    [error] = errors_with(tmp_path, {"_new.py": ""})
    assert error.startswith("_new.py: is in no layer")


@pytest.mark.parametrize(
    "source",
    [
        "frame.f_locals['self']",
        "inspect.getcoroutinelocals(waiting)['lease']",
        "from inspect import getgeneratorlocals",
    ],
)
def test_only_one_module_may_read_the_variables_of_a_frame(tmp_path: Path, source: str) -> None:
    sources = dict.fromkeys(["lock.py", "_process/_frames.py"], source)
    assert errors_with(tmp_path, sources) == ["lock.py:1: reads a frame's variables"]


def test_the_extension_may_import_only_other_packages(tmp_path: Path) -> None:
    (tmp_path / "calls.rs").write_text('py.import("threading");\npy.import("fencelock.lock");')
    assert find_extension_errors(tmp_path) == [
        "calls.rs:2: the extension imports a module of the package"
    ]
