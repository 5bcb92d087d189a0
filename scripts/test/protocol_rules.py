#!/usr/bin/env python3
"""Removes each rule of conformance/rules.toml in turn, and checks that its test then fails.

Works in a copy of the tree.

protocol_rules.py [WORDS]: only the rules that contain these words.
protocol_rules.py --texts: only checks that the source text of each mutation exists, which is quick.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tomllib

from mutations import ROOT, StaleMutationError, copy_tree, mutate, read_source

COPY = ROOT / "target" / "rules" / "tree"
BUILT = ROOT / "target" / "rules" / "build"
# A test that hangs for this long counts as failed.
LIMIT_S = 120


def cargo(arguments: list[str], *, build_only: bool) -> tuple[bool | None, str]:
    """Returns whether `cargo test` succeeded (None on a timeout), and the end of its output."""
    environment = os.environ | {"CARGO_TARGET_DIR": str(BUILT)}
    split = arguments.index("--") if "--" in arguments else len(arguments)
    command = ["cargo", "test", "--locked", *arguments[:split]]
    command += ["--no-run"] if build_only else arguments[split:]
    try:
        done = subprocess.run(
            command,
            cwd=COPY,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=None if build_only else LIMIT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return None, ""
    ran_none = not build_only and " 1 passed" not in done.stdout and " 1 failed" not in done.stdout
    if ran_none and done.returncode == 0:
        return False, "no test of this name\n" + done.stdout[-2000:]
    return done.returncode == 0, done.stdout[-2000:]


def build_arguments(arguments: list[str]) -> list[str]:
    """Returns the arguments that select what to build, without the test's name."""
    kept = [
        a
        for i, a in enumerate(arguments)
        if a.startswith("-") or i == 0 or arguments[i - 1] in ("-p", "--test")
    ]
    return kept[: kept.index("--")] if "--" in kept else kept


def check_mutation_text(rule: dict[str, str]) -> str | None:
    """Returns an error unless the text that the mutation replaces occurs exactly once."""
    try:
        mutate(read_source(rule), rule)
    except StaleMutationError as error:
        return str(error)
    return None


def check(rule: dict[str, str]) -> str | None:
    """Applies a rule's mutation, and returns an error unless its test fails."""
    error = check_mutation_text(rule)
    if error:
        return error
    path = COPY / rule["file"]
    text = path.read_text()
    arguments = rule["test"].split()
    try:
        path.write_text(mutate(text, rule))
        built, output = cargo(build_arguments(arguments), build_only=True)
        if not built:
            return f"it does not build without the rule:\n{output}"
        passed, output = cargo(arguments, build_only=False)
        if passed:
            return "its test passes without it"
        if passed is False and " 1 failed" not in output and "FAILED" not in output:
            return f"its test did not run:\n{output}"
        return None
    finally:
        path.write_text(text)


def main() -> None:
    rules = tomllib.loads((ROOT / "conformance" / "rules.toml").read_text())["rule"]
    if sys.argv[1:] == ["--texts"]:
        stale = [
            f"{rule['rule']}: {check_mutation_text(rule)}"
            for rule in rules
            if check_mutation_text(rule)
        ]
        sys.exit("\n".join(stale) or 0)
    copy_tree(COPY, {})
    venv = COPY / ".venv"
    if not venv.exists():
        venv.symlink_to(ROOT / ".venv")
    words = " ".join(sys.argv[1:])
    failures = 0
    selected = [rule for rule in rules if words in rule["rule"]]
    # Each test must pass without mutations, or its failure would prove nothing.
    for test in sorted({rule["test"] for rule in selected}):
        built, output = cargo(build_arguments(test.split()), build_only=True)
        passed, output = cargo(test.split(), build_only=False) if built else (False, output)
        if not passed:
            failures += 1
            print(f"FAILED with every rule in place: {test}\n{output}", flush=True)
    for rule in selected:
        error = check(rule)
        failures += error is not None
        status = "ok    " if error is None else "FAILED"
        print(status, rule["rule"], error or "", flush=True)
    print(f"{len(selected)} rules, each taken out once: {failures} not guarded")
    sys.exit(1 if failures or not selected else 0)


if __name__ == "__main__":
    main()
