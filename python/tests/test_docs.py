"""The examples in README.md and in docstrings work."""

import doctest
import importlib
import re
from pathlib import Path

import pytest

import fencelock.aio

README = Path(__file__).parents[1] / "README.md"
MODULES = ["", ".client", ".lock", ".lease", "._distributed"]
MODULES += [".aio", ".aio.client", ".aio.lock", ".aio.lease", ".measurements"]
MODULES += [".recipes", ".aio.recipes", "._fenced_file", ".aio._fenced_file"]

pytestmark = pytest.mark.usefixtures("url")


@pytest.mark.parametrize("module", [*MODULES, pytest.param(".otel", marks=pytest.mark.ci)])
def test_examples_in_docstrings(module: str) -> None:
    outcome = doctest.testmod(
        importlib.import_module(f"fencelock{module}"), optionflags=doctest.ELLIPSIS
    )
    assert outcome.attempted > 0
    assert outcome.failed == 0


@pytest.mark.server
def test_the_example_of_fenced() -> None:
    test_examples_in_docstrings("._fenced")


@pytest.mark.parametrize("module", [fencelock, fencelock.aio], ids=["sync", "aio"])
@pytest.mark.parametrize("class_name", ["Client", "Lock", "Lease"])
def test_main_classes_have_an_example_and_document_each_member(
    module: object, class_name: str
) -> None:
    cls = getattr(module, class_name)
    assert doctest.DocTestParser().get_examples(cls.__doc__)
    public = [name for name in dir(cls) if not name.startswith("_")]
    assert [name for name in public if not getattr(cls, name).__doc__] == []


def blocks() -> list[str]:
    return re.findall(r"^```python\n(.*?)^```$", README.read_text(), re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize("block", blocks(), ids=lambda block: block.splitlines()[0])
def test_examples_in_the_readme(block: str) -> None:
    exec(compile(block, str(README), "exec"), {"__name__": "__main__"})


def test_the_readme_has_examples() -> None:
    assert blocks()
