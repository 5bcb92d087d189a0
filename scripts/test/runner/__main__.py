"""Runs groups of test suites, or single suites, and builds what they need first.

The last line of the output is `N passed, N failed`. The logs are in target/test-logs.
"""

from __future__ import annotations

import argparse
import dataclasses
import json
import os
import secrets
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import plan
from scheduler import Run
from steps import ROOT
from verdict import Tally


def parse_arguments(words: list[str]) -> argparse.Namespace:
    """Parses the options. What follows `--` replaces the suite's selection of tests."""
    own = words[: words.index("--")] if "--" in words else words
    parser = argparse.ArgumentParser(
        prog="scripts/test/run.sh",
        usage="%(prog)s [OPTION…] GROUP_OR_SUITE… [-- ARGUMENTS FOR THE SUITE]",
        description=__doc__,
        epilog="\n".join(f"{name}: {' '.join(suites)}" for name, suites in plan.GROUPS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="+", metavar="GROUP_OR_SUITE")
    parser.add_argument("--seed", type=seed, help="of all random tests; random by default")
    parser.add_argument("--keep-going", action="store_true", help="go on after a failure")
    parser.add_argument("--dry-run", action="store_true", help="print the commands, and run none")
    parser.add_argument("--tally", type=Path, help="a file that carries totals from run to run")
    options, unknown = parser.parse_known_args(own)
    if unknown:
        parser.error(f"there is no option {unknown[0]}; arguments for a suite follow --")
    for name in options.names:
        if name not in plan.GROUPS and name not in plan.STEPS:
            parser.error(f"there is no group or suite {name}; --help lists them")
    options.selection = shlex.join(words[len(own) + 1 :])
    if options.selection and (len(options.names) != 1 or options.names[0] in plan.GROUPS):
        parser.error("arguments after -- need one suite, not a group; --help lists the suites")
    return options


def seed(text: str) -> int:
    """Parses a seed, which the tests read as an unsigned 64-bit number."""
    if not 0 <= int(text) < 2**64:
        raise ValueError(text)
    return int(text)


def rotation() -> int:
    """Returns the number of commits, so that consecutive commits take consecutive turns."""
    command = ["git", "rev-list", "--count", "HEAD"]
    count = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    # A source archive has no commits.
    return int(count or "0")


def main() -> int:
    """Runs what the command line names."""
    options = parse_arguments(sys.argv[1:])
    steps = plan.steps_for(options.names)
    if options.selection:
        chosen = plan.STEPS[options.names[0]]
        steps[steps.index(chosen)] = dataclasses.replace(chosen, selection=options.selection)
    if options.dry_run:
        print(*(f"{step.name}: {step.command} {step.selection}" for step in steps), sep="\n")
        return 0

    defaults = {
        "FENCELOCK_SEED": str(secrets.randbelow(2**32)),
        "FENCELOCK_ROTATION": str(rotation()),
        "FENCELOCK_PROFILE": "dev",
        "RUST_TEST_THREADS": str(max(4, os.cpu_count() or 0)),
    }
    # The reports are parsed as plain text.
    environment = defaults | os.environ | {"CARGO_TERM_COLOR": "never"}
    if options.seed is not None:
        environment["FENCELOCK_SEED"] = str(options.seed)
    # Tests start their own servers, and must never reach the user's.
    environment.pop("FENCELOCK_URL", None)

    logs = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "test-logs")
    logs.mkdir(parents=True, exist_ok=True)
    run = Run(logs, environment, keep_going=options.keep_going)
    if options.tally and options.tally.exists() and options.tally.read_text():
        run.tally = Tally(**json.loads(options.tally.read_text()))
    print(
        f"seed {environment['FENCELOCK_SEED']}, rotation {environment['FENCELOCK_ROTATION']},",
        f"logs in {logs}",
        flush=True,
    )
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    started = time.monotonic()
    try:
        run.perform(steps)
    except KeyboardInterrupt:
        print("interrupted")
        return 130
    if options.tally:
        options.tally.write_text(json.dumps(dataclasses.asdict(run.tally)))
    print(f"took {time.monotonic() - started:.0f} s", run.tally.last_line(), sep="\n")
    return 1 if run.tally.failed else 0


if __name__ == "__main__":
    sys.exit(main())
