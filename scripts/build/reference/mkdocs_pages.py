"""Hooks of MkDocs that give each public module of the Python package a page."""

from __future__ import annotations

import re
from typing import Any

from mkdocs.structure.files import File  # type: ignore[import-not-found]
from python_names import Member, public_members, public_modules

# A page begins with the names that a first program needs.
FIRST = ["connect", "Client", "Lock", "Lease", "DistributedLock"]


def render(module: Member, rendered: dict[str, str]) -> str:
    """The page of a module. `rendered` maps each definition that has a section to its name."""
    names = {member.name for member in public_members(module)}
    if module.path == "fencelock":
        names -= set(module["errors"].exports)
    parts = [f"::: {module.path}\n    options: {{ members: false, heading_level: 1 }}"]
    for name in [name for name in FIRST if name in names] + sorted(names - set(FIRST)):
        path = f"{module.path}.{name}"
        first = rendered.setdefault(module[name].canonical_path, path)
        parts.append(f"::: {path}" if first == path else f"## {path}\nThe same as [{first}][].")
    return "\n\n".join(parts)


def on_files(files: Any, config: Any) -> None:
    config.nav = [{"Manual": "../../languages/python.html"}, {"Overview": "index.md"}]
    rendered: dict[str, str] = {}
    for module in public_modules():
        files.append(File.generated(config, f"{module.path}.md", content=render(module, rendered)))
        config.nav.append({module.path: f"{module.path}.md"})


def on_page_markdown(markdown: str, **_: object) -> str:
    """Turns the overview's links to source files into links to the entries that they name."""
    return re.sub(r"\]\([^)#]+\.py#([\w.]+)\)", r"][\1]", markdown)


def on_page_content(html: str, **_: object) -> str:
    """Removes the paragraph of the package's docstring that is addressed to pytest."""
    return re.sub(r"<p>[^<]*PYTEST_DONT_REWRITE[^<]*</p>", "", html)
