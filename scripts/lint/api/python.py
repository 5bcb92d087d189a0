"""Compares the Python package with the released one by griffe, and fails on a break.

--renew records today's package as the released one, without its function bodies.
"""

from __future__ import annotations

import ast
import shutil
import sys
from pathlib import Path

import griffe

ROOT = Path(__file__).resolve().parents[3]
SOURCE = ROOT / "python/python"
RELEASED = ROOT / "conformance/released/python"

MOVED_DEFAULTS = {("_native.DEFAULT_TTL", "DEFAULT_TTL")}
"""Old and new spellings of defaults that are equal. griffe compares only their text."""


class ApiExtractor(ast.NodeTransformer):
    """Strips a module down to its API."""

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.FunctionDef:
        # Keep the body of __init__, whose assignments define attributes.
        if node.name != "__init__":
            node.body = [ast.Expr(ast.Constant(...))]
        return node

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AsyncFunctionDef:
        node.body = [ast.Expr(ast.Constant(...))]
        return node

    def visit_Expr(self, node: ast.Expr) -> ast.Expr | None:
        # Remove docstrings.
        return None if isinstance(node.value, ast.Constant) else node

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.ClassDef:
        self.generic_visit(node)
        node.body = node.body or [ast.Pass()]
        return node


def renew() -> None:
    shutil.rmtree(RELEASED, ignore_errors=True)
    for file in sorted((SOURCE / "fencelock").rglob("*.py*")):
        if file.suffix not in {".py", ".pyi"}:
            continue
        target = RELEASED / file.relative_to(SOURCE)
        target.parent.mkdir(parents=True, exist_ok=True)
        module = ApiExtractor().visit(ast.parse(file.read_text()))
        target.write_text(ast.unparse(ast.fix_missing_locations(module)) + "\n")


def is_moved_default(found: griffe.Breakage) -> bool:
    values = (found.old_value, found.new_value)
    if found.kind is griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT:
        values = (found.old_value.default, found.new_value.default)
    return (str(values[0]), str(values[1])) in MOVED_DEFAULTS


def main() -> int:
    if "--renew" in sys.argv:
        renew()
        return 0
    old, new = (
        griffe.load(
            "fencelock", search_paths=[folder], allow_inspection=False, resolve_aliases=True
        )
        for folder in (RELEASED, SOURCE)
    )
    breaks = [b for b in griffe.find_breaking_changes(old, new) if not is_moved_default(b)]
    for found in breaks:
        print(found.explain(griffe.ExplanationStyle.ONE_LINE))
    return bool(breaks)


if __name__ == "__main__":
    sys.exit(main())
