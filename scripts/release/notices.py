"""Prints the licences of all third-party code in a crate's library or program.

notices.py CRATE TARGET...
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
LICENCE_FILE = re.compile(r"(?i)(licen[cs]e|copying|copyright|notice)([-_.](?!rs$|py$).*)?$")
RULE = "=" * 100
HEAD = """\
This package of fencelock contains the following software of others, unchanged. The source of each
crate is at https://crates.io/crates/NAME, in the version that fencelock's Cargo.lock names.

Rust's standard library: MIT OR Apache-2.0, copyright the Rust Project Contributors"""

Package = dict[str, Any]


def cargo(*arguments: str) -> str:
    command = ["cargo", *arguments, "--locked", "--quiet"]
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8")


def find_linked_crates(crate: str, targets: list[str]) -> list[Package]:
    """Returns the linked third-party crates. `cargo metadata` alone would unify all features."""
    edges = ["--edges=normal,no-proc-macro", "--prefix=none", "--color=never"]
    tree = cargo("tree", f"--package={crate}", *edges, *(f"--target={one}" for one in targets))
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    platforms = (f"--filter-platform={one}" for one in targets)
    packages = json.loads(cargo("metadata", "--format-version=1", *platforms))["packages"]
    return [
        one for one in packages if one["source"] and (one["name"], f"v{one['version']}") in used
    ]


def licences(package: Package) -> list[str]:
    """Returns the licence texts that a crate ships, including those of its C code."""
    folder = Path(package["manifest_path"]).parent
    files = [one for one in sorted(folder.rglob("*")) if LICENCE_FILE.match(one.name)]
    texts = [one.read_text("utf-8", "replace").strip() for one in files if one.is_file()]
    return texts or [standard_licence(package)]


def standard_licence(package: Package) -> str:
    """Returns a text for a crate that names its licence, but ships no file."""
    if "MIT" in package["license"]:
        terms = (ROOT / "LICENSE-MIT").read_text("utf-8")
        authors = ", ".join(package["authors"]) or f"the authors of {package['name']}"
        return f"Copyright (c) {authors}\n\n{terms[terms.index('Permission') :].strip()}"
    if package["license"] == "MPL-2.0":
        return "The Mozilla Public License 2.0 applies: https://mozilla.org/MPL/2.0/"
    raise SystemExit(f"{package['name']} has no text for its licence {package['license']}")


def notices(packages: list[Package]) -> str:
    users: dict[str, set[str]] = defaultdict(set)
    texts: dict[str, str] = {}
    for package in sorted(packages, key=lambda one: one["name"]):
        for text in licences(package):
            words = " ".join(text.split())
            users[words].add(package["name"])
            texts.setdefault(words, text)
    listed = sorted({f"{one['name']}: {one['license']}" for one in packages})
    parts = [f"\n{RULE}\n{', '.join(sorted(users[one]))}\n\n{texts[one]}" for one in texts]
    return "\n".join([HEAD, *listed, *parts, ""])


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.stdout.buffer.write(notices(find_linked_crates(sys.argv[1], sys.argv[2:])).encode())
