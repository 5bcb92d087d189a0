"""Lists the public names of the Python package. As a program, fails if one has no description.

A module is public if it has `__all__`, or is a package, and no part of its name begins with `_`.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import griffe

SOURCE = Path(__file__).resolve().parents[3] / "python/python"
Member = griffe.Object | griffe.Alias


def public_modules(source: Path = SOURCE) -> Iterator[Member]:
    for package in sorted(source.glob("*/__init__.py")):
        name = package.parent.name
        yield from _with_submodules(
            griffe.load(name, search_paths=[source], allow_inspection=False)
        )


def _with_submodules(module: Member) -> Iterator[Member]:
    if module.exports is not None or module.is_init_module:
        yield module
    for name, member in sorted(module.members.items()):
        if not name.startswith("_") and not member.is_alias and member.is_module:
            yield from _with_submodules(member)


def public_members(owner: Member) -> Iterator[Member]:
    """The members of a module or class, without submodules and names of other libraries."""
    for name, member in owner.all_members.items():
        if name.startswith(("_", "pytest_")) or (owner.is_module and not member.is_public):
            continue
        # The kind of an import stays ALIAS if its target is outside the package.
        if member.kind not in (griffe.Kind.ALIAS, griffe.Kind.MODULE):
            yield member


def _is_listed_attribute(name: str, owner: Member) -> bool:
    """Whether a class, or one of its bases, describes this name under `Attributes:`."""
    if not owner.is_class:
        return False
    assert isinstance(owner, griffe.Class | griffe.Alias)
    entry = re.compile(rf"^Attributes:\n(?: .*\n)*    {name}: \S", re.MULTILINE)
    return any(one.docstring and entry.search(one.docstring.value) for one in [owner, *owner.mro()])


def undescribed(owner: Member) -> Iterator[str]:
    """The paths of a name and of its members, as far as they have no description."""
    if not (owner.docstring and owner.docstring.value):
        yield owner.path
    if owner.is_module or owner.is_class:
        for member in public_members(owner):
            if not _is_listed_attribute(member.name, owner):
                yield from undescribed(member)


if __name__ == "__main__":
    paths = [path for module in public_modules() for path in undescribed(module)]
    sys.exit("\n".join(f"{path} is public; give it a docstring" for path in paths) or 0)
