#!/usr/bin/env python3
"""Builds a copy of the tree with all mutations of conformance/planted_bugs.toml, and runs it.

planted_bugs.py test: runs the tests of the bugs, and fails unless each bug is found.
planted_bugs.py test ARGUMENTS: only runs the tests that these arguments of `cargo test --` select.
planted_bugs.py sim ARGUMENTS: runs the simulator, whose `--bug` needs the mutations.
planted_bugs.py --texts: only checks that each mutation fits the source, which is quick.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

from mutations import ROOT, StaleMutationError, copy_tree, mutate, read_source

MUTATIONS = "conformance/planted_bugs.toml"
SWITCH = "conformance/reference/src/planted.rs"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
COPY = TARGET / "planted" / "tree"

# With these packages, the dependencies get the features that scripts/build/workspace.py gives them.
_SEARCHES = "--profile=sim -p fencelock-model -p fencelock-reference -p fencelock-sim"
# Each suite has cargo's options, and the filters that select its tests of planted bugs.
SUITES = [
    ("--no-default-features -p fencelock -p fencelock-features --lib", "::planted_"),
    (f"{_SEARCHES} --test=model", "::planted::"),
    (f"{_SEARCHES} --test=sim", "finds_ planted"),
]


def bug_names(root: Path = ROOT) -> set[str]:
    """Returns the variants of `PlantedBug`."""
    variants = (root / SWITCH).read_text().partition("enum PlantedBug {")[2].partition("\n}")[0]
    return set(re.findall(r"^ +(\w+),$", variants, re.M))


def apply_mutations(root: Path = ROOT) -> tuple[dict[str, str], list[str]]:
    """Returns the new text of each mutated file, and a line for each problem."""
    texts: dict[str, str] = {}
    problems: list[str] = []
    mutated: set[str] = set()
    for mutation in tomllib.loads((root / MUTATIONS).read_text())["mutation"]:
        bugs = re.findall(r"planted!\((\w+)\)", mutation["put"])
        mutated.update(bugs)
        file = mutation["file"]
        try:
            texts[file] = mutate(texts.get(file) or read_source(mutation, root), mutation)
        except StaleMutationError as error:
            problems.append(f"{', '.join(bugs) or 'a mutation'}: {error}: {mutation['find']!r}")
    names = bug_names(root)
    problems += [f"{bug} has no mutation" for bug in sorted(names - mutated)]
    problems += [f"{bug} is missing in {SWITCH}" for bug in sorted(mutated - names)]
    return texts, problems


def cargo_environment() -> dict[str, str]:
    """Returns variables with which the copy shares only its compiled dependencies with the tree."""
    return os.environ | {
        "CARGO_TARGET_DIR": str(COPY.parent),
        # Cargo ignores this before 1.91, and then compiles the dependencies again.
        "CARGO_BUILD_BUILD_DIR": str(TARGET),
        # With any wrapper, our own crates get other file names, so they don't replace the tree's.
        "RUSTC_WORKSPACE_WRAPPER": "/usr/bin/env",
    }


def run_tests(selection: list[str]) -> int:
    """Runs the tests of the bugs in the copy. Returns the exit status."""
    status = 0
    found: set[str] = set()
    for options, filters in SUITES:
        command = ["cargo", "test", "--locked", *options.split(), "--"]
        command += ["--include-ignored", *(selection or filters.split())]
        passed = 0
        with subprocess.Popen(
            command, cwd=COPY, env=cargo_environment(), stdout=subprocess.PIPE, text=True
        ) as cargo:
            for line in cargo.stdout or ():
                print(line, end="", flush=True)
                found.update(re.findall(r"found the planted bug (\w+)", line))
                passed += sum(map(int, re.findall(r"^test result: \w+\. (\d+) passed", line)))
        status = status or cargo.returncode
        if not passed and not selection:
            print(f"no test has passed with the filter {filters!r}")
            status = status or 1
    missed = [] if selection else sorted(bug_names() - found)
    for bug in missed:
        print(f"no test has found {bug}")
    print(f"{len(found)} planted bugs were found")
    return status or int(bool(missed))


def main() -> int:
    """Does what the command line names."""
    command, *arguments = sys.argv[1:] or [""]
    if command not in ("test", "sim", "--texts"):
        sys.exit(__doc__)
    texts, problems = apply_mutations()
    if problems:
        sys.exit("\n".join(f"{MUTATIONS}: {problem}" for problem in problems))
    if command == "--texts":
        return 0
    copy_tree(COPY, texts)
    if command == "test":
        return run_tests(arguments)
    build = ["cargo", "build", "--locked", *_SEARCHES.split(), "--bin=sim"]
    status = subprocess.call(build, cwd=COPY, env=cargo_environment())
    return status or subprocess.call([COPY.parent / "sim" / "sim", *arguments])


if __name__ == "__main__":
    sys.exit(main())
