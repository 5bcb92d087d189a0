"""Compiles the Rust libraries, programs and tests of one tier, in one call of cargo.

Libraries and programs land in cargo's folders. Each test program is linked as
target/tests/FOLDER/NAME.test, so that scripts/test/rust.sh can run it without cargo.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "tests")

_QUICK = "bridge c cli conformance demo features node python testserver"
# The docs' examples stay out, as they turn on Tokio's `signal`. With it, the engine can't restart
# in a daemon that has closed all descriptors, which the published packages can.
_REST = "fuzz torture uniffi"


def _packages(names: str) -> list[str]:
    return [f"--package=fencelock-{name}" for name in names.split()]


# The other packages turn on all features of the core but `aws-lc-rs`, which is slow to build.
_CORE = ["--package=fencelock", "--no-default-features"]

TIERS = {
    "demo": _packages("demo features python"),
    "quick": [*_CORE, *_packages(_QUICK)],
    # The part of `quick` that `make test-portable` needs. The other tests compile only on Linux.
    "portable": _packages("c demo features node python testserver"),
    "all": [*_CORE, *_packages(f"{_QUICK} {_REST}")],
    # These spend their time in the core, so an optimised build of it pays for itself.
    "searches": ["--profile=sim", *_packages("model reference sim")],
    # loom would change the features of the core's dependencies, and does not need the core.
    "loom": _packages("interleavings"),
}


def build(packages: list[str]) -> int:
    """Builds the packages and links their test programs. Returns cargo's exit status."""
    command = ["cargo", "build", "--locked", *packages, "--lib", "--bins", "--tests"]
    command.append("--message-format=json-render-diagnostics")
    # The module uses the stable ABI. If PyO3 looked for Python, a change of PATH would rebuild it.
    os.environ["PYO3_NO_PYTHON"] = "1"
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        return done.returncode
    links: dict[Path, Path] = {}
    for message in map(json.loads, done.stdout.splitlines()):
        if message["reason"] == "compiler-artifact" and message["profile"]["test"]:
            folder = Path(message["manifest_path"]).resolve().parent.relative_to(ROOT)
            name = message["target"]["name"] if message["target"]["kind"] == ["test"] else "unit"
            links[TESTS / folder / f"{name}.test"] = Path(message["executable"])
    # Suites of an earlier tier may be running, so links that are right stay in place.
    for folder in {link.parent for link in links}:
        folder.mkdir(parents=True, exist_ok=True)
        for link in folder.glob("*.test"):
            if link.readlink() != links.get(link):
                link.unlink()
    for link, program in links.items():
        if not link.is_symlink():
            link.symlink_to(program)
    return 0


def _features(packages: list[str]) -> set[str]:
    command = ["cargo", "tree", "--locked", "--prefix=none", "--format={p} {f}", *packages]
    printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True)
    return {line.removesuffix(" (*)") for line in printed.stdout.splitlines()}


def check() -> int:
    """Fails if a tier would compile a crate of an earlier tier again, with other features."""
    status = 0
    for first, second in [("demo", "portable"), ("demo", "quick"), ("quick", "all")]:
        earlier = _features(TIERS[first])
        later = _features(TIERS[second])
        changed = {line.split()[0] for line in earlier - later}
        for line in sorted(later - earlier):
            if line.split()[0] in changed:
                print(f"add these features to conformance/features/Cargo.toml: {line}")
        status |= bool(changed)
    return status


def main() -> int:
    """Does what the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tier", nargs="?", default="quick", choices=TIERS)
    parser.add_argument("--check", action="store_true", help=check.__doc__)
    parser.add_argument("--packages", action="store_true", help="print the tier's cargo options")
    options = parser.parse_args()
    if options.packages:
        print(*TIERS[options.tier])
        return 0
    return check() if options.check else build(TIERS[options.tier])


if __name__ == "__main__":
    sys.exit(main())
