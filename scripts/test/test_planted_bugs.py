"""The check of conformance/planted_bugs.toml names each stale entry, and the copy stays current."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from mutations import copy_tree
from planted_bugs import MUTATIONS, SWITCH, apply_mutations

ENTRIES = """
[[mutation]]
file = "a.rs"
find = "wake();"
put = "if !planted!(Asleep) { wake(); }"

[[mutation]]
file = "a.rs"
find = "is_due"
put = "is_due || planted!(Early)"
"""
BUGS = "pub enum PlantedBug {\n    /// It sleeps,\n    Asleep,\n    Early,\n}\n"


def write(root: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    return write(tmp_path / "tree", {MUTATIONS: ENTRIES, SWITCH: BUGS, "a.rs": "wake(); is_due"})


def test_all_mutations_of_a_file_are_applied(tree: Path) -> None:
    mutated = "if !planted!(Asleep) { wake(); } is_due || planted!(Early)"
    assert apply_mutations(tree) == ({"a.rs": mutated}, [])


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"a.rs": "rouse(); is_due"}, "Asleep: a.rs has its text 0 times, not once: 'wake();'"),
        ({"a.rs": "wake(); is_due is_due"}, "Early: a.rs has its text 2 times, not once: 'is_due'"),
        ({SWITCH: BUGS.replace("Early,", "Early,\n    Late,")}, "Late has no mutation"),
        ({SWITCH: BUGS.replace("    Early,\n", "")}, f"Early is missing in {SWITCH}"),
    ],
)
def test_a_stale_entry_is_named(tree: Path, files: dict[str, str], problem: str) -> None:
    assert apply_mutations(write(tree, files))[1] == [problem]


def test_each_entry_of_a_removed_file_is_named(tree: Path) -> None:
    (tree / "a.rs").unlink()
    assert apply_mutations(tree)[1] == [
        "Asleep: a.rs does not exist: 'wake();'",
        "Early: a.rs does not exist: 'is_due'",
    ]


def test_the_copy_follows_the_tree_and_rewrites_only_changed_files(tree: Path) -> None:
    copy = tree.parent / "copy"
    subprocess.run(["git", "init", "--quiet"], cwd=tree, check=True)
    write(tree, {"edited": "old", "removed": ""})
    copy_tree(copy, {"a.rs": "mutated"}, tree)
    for name in ("a.rs", SWITCH):
        os.utime(copy / name, (0, 0))

    write(tree, {"edited": "new"})
    (tree / "removed").unlink()
    copy_tree(copy, {"a.rs": "mutated"}, tree)

    assert [(copy / name).read_text() for name in ("a.rs", "edited")] == ["mutated", "new"]
    assert [(copy / name).stat().st_mtime for name in ("a.rs", SWITCH)] == [0, 0]
    assert not (copy / "removed").exists()
