"""Times every feature at a small and a large size, in units of its store's free pair.

.venv/bin/python bench/features.py builds the packages if they are stale, and prints a Markdown
table. FENCELOCK_PROFILE (default: release) or FENCELOCK_PREBUILT chooses the build.
bench/README.md has the method.

Its adapters get a folder for files and the URL as arguments, and answer `hello` and:

    FEATURE NAME SIZE CALLERS MS

Each of the CALLERS prepares the feature's operation on locks whose names begin with NAME. All then
run it together, at least once, and again until MS have passed. The reply has each run's ns.
"""

import argparse
import itertools
import os
import random
import shlex
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median
from subprocess import CalledProcessError

from harness import contenders, pinned, report, stores
from harness.adapter_process import AdapterProcess, ContenderError
from harness.contenders import BENCH, VENV_PYTHON, Contender
from harness.feature_list import CALLERS, FEATURES, LANGUAGES, STORES, Feature
from harness.figures import ratio, row
from harness.postgres.contenders import find_testserver

PAGE = BENCH / "results/other.md"
BEGIN, END = "<!-- features: bench/features.py --publish -->", "<!-- end of features -->"
ROUNDS = 5
TURN_MS = 10
WARM_UP_MS = {"listing": 200, "main": 1500, "transaction": 200}
TURN_LIMIT_S = 30
CASE_BUDGET_S = 0.8
MAX_SIZES = {"zookeeper": 200, "kubernetes": 50}
"""These stores write to the disk for each lock, so larger sizes would take minutes."""
QUICK_MAX_SIZE = 10


@dataclass(frozen=True)
class Column:
    store: str
    language: str

    def has(self, feature: Feature) -> bool:
        return self.store not in feature.lacking and self.language not in feature.lacking

    def limit(self, size: int) -> int:
        return min(size, MAX_SIZES.get(self.store, size))

    def title(self) -> str:
        if self.store == "redis":
            return f"Redis, {LANGUAGES[self.language]}"
        limit = f", sizes up to {MAX_SIZES[self.store]}" if self.store in MAX_SIZES else ""
        return STORES[self.store] + limit


COLUMNS = [Column("redis", language) for language in LANGUAGES]
COLUMNS += [Column(store, "python") for store in STORES if store != "redis"]


@dataclass
class Case:
    """One figure of the table."""

    column: Column
    feature: Feature
    size: int
    times_ns: list[float] = field(default_factory=list)
    """The median of each turn."""
    pairs_ns: list[float] = field(default_factory=list)
    """The free pair just before each turn."""
    spent_s: float = 0
    has_failed: bool = False

    def needs_turn(self) -> bool:
        return not self.has_failed and (not self.times_ns or self.spent_s < CASE_BUDGET_S)

    def batch(self) -> tuple[str, int]:
        """Returns a key for the cases that share their processes and rounds, in running order."""
        # A large listing leaves names that a small one would have to read.
        return self.feature.stage, self.size if self.feature.stage == "listing" else 0

    def figure(self) -> str:
        if self.has_failed:
            return "**failed**"
        pairs = ratio(self.times_ns, self.pairs_ns)["ratio"]
        return f"{pairs:,.{0 if pairs >= 10 else 1 if pairs >= 0.1 else 2}f}"


class Runner:
    """Keeps a warm process for each language on one store, and replaces it after a failure."""

    def __init__(self, adapters: dict[str, Contender], arguments: list[str], core: int) -> None:
        self._adapters = adapters
        self._arguments = arguments
        self._core = core
        self._processes: dict[str, AdapterProcess] = {}

    def run_rounds(self, cases: list[Case], rounds: int) -> None:
        try:
            # The first round is not timed: it creates names, loads scripts and opens connections.
            for number in range(rounds + 1):
                for case in filter(Case.needs_turn, random.sample(cases, len(cases))):
                    self._run_turn(case, is_timed=number > 0)
        finally:
            for language in list(self._processes):
                self._stop(language)

    def _run_turn(self, case: Case, is_timed: bool) -> None:
        language, feature = case.column.language, case.feature
        # Listings share their names, so that the store has no others.
        name = "listed" if feature.stage == "listing" else f"{language}-{feature.name}-{case.size}"
        callers = case.size if feature.unit == CALLERS else 1
        try:
            if language not in self._processes:
                command = [*self._adapters[language].command, *self._arguments]
                self._processes[language] = AdapterProcess(command, self._core, TURN_LIMIT_S)
                self._time_pair(language, WARM_UP_MS[feature.stage])
            pair_ns = self._time_pair(language, TURN_MS) if is_timed else 0
            begun = time.monotonic()
            time_ns = self._time(language, f"{feature.name} {name} {case.size} {callers} {TURN_MS}")
        except ContenderError as error:
            case.has_failed = True
            where = f"{feature.name} of size {case.size}, {language} on {case.column.store}"
            print(f"error: {where}: {error}", file=sys.stderr)
            self._stop(language)
            return
        case.spent_s += time.monotonic() - begun
        if is_timed:
            case.times_ns.append(time_ns)
            case.pairs_ns.append(pair_ns)

    def _time_pair(self, language: str, ms: int) -> float:
        return self._time(language, f"pair {language}-unit 1 1 {ms}")

    def _time(self, language: str, request: str) -> float:
        return median(map(int, self._processes[language].request(request)))

    def _stop(self, language: str) -> None:
        if process := self._processes.pop(language, None):
            with suppress(BrokenPipeError):  # It ended before it had read a request.
                process.stop()


def make_adapters() -> dict[str, Contender]:
    """Returns each language's adapter, with a build that also brings its package up to date."""
    python = contenders.python("python", "", "features_py.py")
    node = contenders.node("node", "", "features.mjs")
    venv = f"FENCELOCK_VENV={Path(VENV_PYTHON).parent.parent}"
    build_node = f"scripts/build/node.sh && {shlex.join(node.build or ['true'])}"
    return {
        "python": replace(python, build=["env", venv, "scripts/build/python.sh"]),
        "node": replace(node, build=["sh", "-c", build_node]),
        "c": contenders.c_program("c", "", "features_c", "-lhiredis"),
    }


def measure_store(
    store: str, cases: list[Case], adapters: dict[str, Contender], rounds: int
) -> str | None:
    """Measures the store's cases. Returns its description, or None if it did not start."""
    with ExitStack() as stack:
        try:
            url, description = stores.STARTERS[store](stack, min(pinned.ALLOWED))
        except (OSError, RuntimeError, CalledProcessError) as error:
            print(f"error: {store}: {error}", file=sys.stderr)
            for case in cases:
                case.has_failed = True
            return None
        runner = Runner(adapters, [stores.make_folder(stack), url], max(pinned.ALLOWED))
        for _, batch in itertools.groupby(sorted(cases, key=Case.batch), Case.batch):
            runner.run_rounds(list(batch), rounds)
        return description


def make_cases(columns: Sequence[Column], features: Sequence[Feature]) -> list[Case]:
    return [
        Case(column, feature, column.limit(size))
        for column, feature in itertools.product(columns, features)
        if column.has(feature)
        for size in feature.sizes
    ]


def format_table(
    columns: Sequence[Column], features: Sequence[Feature], cases: Sequence[Case]
) -> str:
    def format_unit(column: Column) -> str:
        pairs_ns = [ns for case in cases if case.column == column for ns in case.pairs_ns]
        return f"**{median(pairs_ns) / 1000:,.0f} µs**" if pairs_ns else ""

    def format_cell(column: Column, feature: Feature) -> str:
        own = [case for case in cases if case.column == column and case.feature == feature]
        return " / ".join(case.figure() for case in own) or "lacks it"

    lines = [
        row("feature", "what is timed", "sizes", *(column.title() for column in columns)),
        row(*["---"] * 3, *["---:"] * len(columns)),
        row("", "**the unit: a free pair**", "", *map(format_unit, columns)),
    ]
    for feature in features:
        sizes = "{:,} / {:,} {}".format(*feature.sizes, feature.unit)
        cells = (format_cell(column, feature) for column in columns)
        lines.append(row(f"`{feature.name}`", feature.description, sizes, *cells))
    return "\n".join(lines)


def publish(text: str) -> None:
    page = PAGE.read_text()
    start, end = page.index(BEGIN), page.index(END)
    PAGE.write_text(f"{page[:start]}{BEGIN}\n{text}\n{page[end:]}")


def parse_arguments(profile: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [feature.name for feature in FEATURES]
    parser.add_argument("--store", nargs="+", choices=STORES)
    parser.add_argument("--language", nargs="+", choices=LANGUAGES)
    parser.add_argument("--feature", nargs="+", choices=names, metavar="NAME", help=" ".join(names))
    parser.add_argument(
        "--quick", action="store_true", help=f"one round, with sizes up to {QUICK_MAX_SIZE}"
    )
    parser.add_argument(
        "--publish", action="store_true", help="write the table to results/other.md"
    )
    args = parser.parse_args()
    if args.publish and (args.store or args.language or args.feature or args.quick):
        parser.error("only a whole run can be published")
    if args.publish and profile != "release":
        parser.error(f"only a release build can be published, and this is `{profile}`")
    args.columns = [
        column
        for column in COLUMNS
        if column.store in (args.store or STORES)
        and column.language in (args.language or LANGUAGES)
    ]
    if not args.columns:
        parser.error("Node and C run only on Redis")
    args.features = [feature for feature in FEATURES if feature.name in (args.feature or names)]
    if args.quick:
        args.features = [
            replace(feature, sizes=(min(feature.sizes[0], 2), QUICK_MAX_SIZE))
            for feature in args.features
        ]
    return args


def main() -> None:
    profile = os.environ.setdefault("FENCELOCK_PROFILE", "release")
    profile = Path(os.environ.get("FENCELOCK_PREBUILT") or profile).name
    args = parse_arguments(profile)
    cases = make_cases(args.columns, args.features)
    if any(case.column.store in ("postgres", "kubernetes") for case in cases):
        find_testserver()  # Exits now if it is not built, instead of minutes later.
    adapters = make_adapters()
    needed = sorted({case.column.language for case in cases})
    unbuilt = contenders.build([adapters[language] for language in needed])
    for language, reason in unbuilt.items():
        print(f"error: {language}: {reason}", file=sys.stderr)
    for case in cases:
        case.has_failed = case.column.language in unbuilt
    machine = report.environment("", min(pinned.ALLOWED))
    rounds = 1 if args.quick else ROUNDS
    servers = []
    for store in STORES:
        if own := [case for case in cases if case.column.store == store]:
            begun = time.monotonic()
            servers.append(measure_store(store, own, adapters, rounds))
            print(f"{store}: {time.monotonic() - begun:.0f} s", file=sys.stderr)
    text = (
        f"Measured on {machine['at'][:10]} at commit {machine['commit']}, with a {profile} build,"
        f" on {machine['cores']} cores ({machine['cpu']})."
        f" Stores: {', '.join(filter(None, servers))}.\n\n"
    ) + format_table(args.columns, args.features, cases)
    print(text)
    if args.publish:
        publish(text)
    sys.exit(any(case.has_failed for case in cases))


if __name__ == "__main__":
    main()
