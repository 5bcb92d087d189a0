"""Runs groups of test suites, or single suites, and builds what they need first.

The last line of the output is `N passed, N failed`. The logs are in target/test-logs.
"""

from __future__ import annotations

import argparse
import dataclasses
import os
import resource
import secrets
import shlex
import signal
import sys
import time
from pathlib import Path

import plan
from delays import Delays
from progress import Progress, tree_hash
from scheduler import Run
from steps import ROOT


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
    parser.add_argument("--seed", type=seed, help="of all random tests: a number (1), or new")
    parser.add_argument(
        "--delays",
        type=Delays.parse,
        metavar="N[:MS]",
        help="in the suites' processes, sleep up to MS (10) ms after one in N system calls",
    )
    parser.add_argument("--repeat", type=count, default=1, metavar="N", help="run N times")
    parser.add_argument("--resume", action="store_true", help="skip what has passed on this tree")
    parser.add_argument("--dry-run", action="store_true", help="print the commands, and run none")
    options, unknown = parser.parse_known_args(own)
    if unknown:
        parser.error(f"there is no option {unknown[0]}; arguments for a suite follow --")
    for name in options.names:
        if name not in plan.GROUPS and name not in plan.STEPS:
            parser.error(f"there is no group or suite {name}; --help lists them")
    options.selection = shlex.join(words[len(own) + 1 :])
    if options.selection and (len(options.names) != 1 or options.names[0] in plan.GROUPS):
        parser.error("arguments after -- need one suite, not a group; --help lists the suites")
    if options.selection and options.resume:
        parser.error("--resume records whole suites, so it takes no arguments after --")
    if options.resume and (options.delays or options.repeat > 1):
        parser.error("--resume skips what has passed once, so it takes no --delays or --repeat")
    return options


def count(text: str) -> int:
    """Parses the number of runs."""
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text} is not a number of 1 or more")
    return int(text)


def seed(text: str) -> int:
    """Parses a seed, which the tests read as an unsigned 64-bit number."""
    if text == "new":
        return secrets.randbelow(2**32)
    if not text.isdecimal() or int(text) >= 2**64:
        raise argparse.ArgumentTypeError(f"{text} is neither new nor a number below 2**64")
    return int(text)


def environment_for(seed: int | None) -> dict[str, str]:
    """Returns the environment of all steps."""
    defaults = {
        "FENCELOCK_SEED": "1",
        "FENCELOCK_PROFILE": "dev",
        "PYTHONHASHSEED": "1",
        "RUST_TEST_THREADS": str(max(8, os.cpu_count() or 0)),
    }
    # The reports are parsed as plain text.
    environment = defaults | os.environ | {"CARGO_TERM_COLOR": "never"}
    if seed is not None:
        environment["FENCELOCK_SEED"] = str(seed)
    # Tests start their own servers, and must never reach the user's. Steps choose their own tier,
    # and one that calls make must not inherit the variables of the make that called us.
    for name in ("FENCELOCK_URL", "FENCELOCK_TIER", "MAKEFLAGS", "SEED", "SECONDS"):
        environment.pop(name, None)
    # Without bytecode, each of hundreds of processes would compile its imports again.
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    return environment


def main() -> int:
    """Runs what the command line names."""
    options = parse_arguments(sys.argv[1:])
    environment = environment_for(options.seed)
    logs = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "test-logs")
    steps = plan.steps_for(options.names)
    run = Run(logs, environment, repeat=options.repeat, delays=options.delays)
    if options.resume:
        run.progress = Progress(logs / f"passed-{tree_hash(ROOT, environment)}")
        earlier = run.progress.passed
        if counts := [earlier[step.name] for step in steps if step.name in earlier]:
            print(f"{len(counts)} suites passed earlier; to run them, delete {run.progress.file}")
        steps, run.passed = plan.steps_for(options.names, earlier), sum(counts)
    if options.selection:
        chosen = plan.STEPS[options.names[0]]
        steps[steps.index(chosen)] = dataclasses.replace(chosen, selection=options.selection)
    if options.dry_run:
        print(*(f"{step.name}: {step.command} {step.selection}" for step in steps), sep="\n")
        return 0

    logs.mkdir(parents=True, exist_ok=True)
    print(f"seed {environment['FENCELOCK_SEED']}, logs in {logs}", flush=True)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    # Some tests open more sockets than the usual soft limit of 1,024 allows.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 65_536), most))
    started = time.monotonic()
    try:
        run.perform(steps)
    except KeyboardInterrupt:
        print("interrupted")
        return 130
    print(f"took {time.monotonic() - started:.0f} s")
    print(f"{run.passed} passed, {len(run.failures)} failed")
    return 1 if run.failures else 0


if __name__ == "__main__":
    sys.exit(main())
