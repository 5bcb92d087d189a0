"""Prints the system calls and instructions of a pair: an uncontended acquire and its release.

bench/counts.py [--instructions] [LANGUAGE…]. It needs strace, and for instructions valgrind.

It builds nothing, and counts the scenarios' drivers as the tests have built them, with the driver's
own loop. Such a debug build takes several times the instructions of a release build, but both grow
together. A busy machine adds calls, as a caller reads a late response in a further call.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from private_server import ROOT, TARGET, private_server

SOURCES = ROOT / "conformance/drivers"
DRIVERS = {
    "rust-blocking": [f"{TARGET}/debug/driver_blocking"],
    "rust-async": [f"{TARGET}/debug/driver_async"],
    "python-sync": [f"{ROOT}/.venv/bin/python", f"{SOURCES}/python_sync.py"],
    "python-aio": [f"{ROOT}/.venv/bin/python", f"{SOURCES}/python_aio.py"],
    "node": ["node", "--expose-gc", f"{SOURCES}/node.mjs"],
    "go": [f"{TARGET}/go/driver"],
    "go-wasm": [f"{TARGET}/go/driver-without-cgo", "go-wasm"],
    "jvm": ["java", "-cp", f"{TARGET}/jvm/lib/*:{TARGET}/jvm/classes", "Driver"],
    "ruby": ["ruby", f"{SOURCES}/ruby.rb"],
}
WARM_UP, PAIRS = 100, 200


class Driver:
    """Sends the requests of conformance/README.md."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def request(self, line: str) -> None:
        assert self._process.stdout
        print(1, line, file=self._process.stdin, flush=True)
        response = self._process.stdout.readline()
        if not response.startswith("1 ok"):
            sys.exit(f"error: {line}: {response or 'the driver has exited'}")

    def run_pairs(self, count: int) -> None:
        # With this TTL, no renewal is counted.
        self.request(f"sections client=c lease=l name=x ttl=300000 n={count}")


@contextmanager
def connected(command: list[str], url: str) -> Iterator[Driver]:
    env, pipe = os.environ | {"FENCELOCK_DRIVER_QUIET": "1"}, subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=env) as process:
        driver = Driver(process)
        driver.request(f"connect client=c url={url} response_timeout=60000")
        yield driver


def count_system_calls(command: list[str], url: str) -> dict[str, float]:
    with tempfile.NamedTemporaryFile("r") as log:
        # The engine calls fstat every few ms, to check that it still owns its descriptors.
        strace = ["strace", "-f", "-qq", "-s0", "-etrace=!newfstatat,fstat", "-o", log.name]
        with connected([*strace, *command], url) as driver:
            driver.run_pairs(WARM_UP)
            log.read()
            driver.run_pairs(PAIRS)
            trace = log.read()
    calls = Counter(re.findall(r"^\d+ +(\w+)\(", trace, re.MULTILINE))
    # If strace makes the requests slow, each first checks that its connection is still open.
    calls["recvfrom"] -= trace.count("MSG_PEEK")
    return {name: count / PAIRS for name, count in calls.most_common() if count >= PAIRS / 10}


def count_instructions(command: list[str], url: str) -> int:
    def count_process(pairs: int) -> int:
        with tempfile.NamedTemporaryFile("r") as log:
            tool = ["valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={log.name}"]
            with connected([*tool, *command], url) as driver:
                driver.run_pairs(pairs)
            return next(int(line.split()[1]) for line in log if line.startswith("summary:"))

    # The subtraction removes the cost of startup and exit.
    return (count_process(WARM_UP + PAIRS) - count_process(WARM_UP)) // PAIRS


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    default = ["rust-blocking", "rust-async"]
    parser.add_argument("languages", nargs="*", default=default, help=", ".join(DRIVERS))
    parser.add_argument("--instructions", action="store_true", help="also count instructions")
    options = parser.parse_args()
    if unknown := set(options.languages) - DRIVERS.keys():
        parser.error(f"no driver for {', '.join(sorted(unknown))}")
    with private_server("debug") as url:
        for language in options.languages:
            calls = count_system_calls(DRIVERS[language], url)
            figures = [f"{count:.1f} {name}" for name, count in calls.items()]
            if options.instructions:
                figures.append(f"{count_instructions(DRIVERS[language], url):,} instructions")
            print(f"{language}: {', '.join(figures)}", flush=True)


if __name__ == "__main__":
    main()
