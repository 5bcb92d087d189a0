"""The contenders on PostgreSQL. fencelock's use cargo's latest build, and name its profile."""

import platform
import shlex
import shutil
import sys
from dataclasses import replace
from pathlib import Path

from harness.contenders import (
    BENCH,
    CARGO_TARGET,
    DISK_WARM_PAIRS,
    OUT,
    PYTHON_STAMP,
    RUBY_WARM_PAIRS,
    VENV_PYTHON,
    Contender,
    read_profile,
)
from harness.tools import Tool

FLOOR = "empty"
RUST = "fencelock-rust"
PYTHON = "fencelock-python"
ADVISORY = "pg_advisory_lock"

ADAPTERS = BENCH / "adapters"
NATIVE = OUT / "postgres-native"
PLATFORM = f"linux-{platform.machine().replace('_', '-')}"
PSYCOPG = "3.3.11"
# Later versions of the gem need a newer Ruby and ActiveRecord than Debian 12 has.
GEMS = ("with_advisory_lock:5.3.0", "activerecord:6.1.7.10", "pg:1.4.5")

CHECKS = {
    "none": "without `check`",
    "statement": "`SELECT fencelock.check(…)` before the commit",
    "inline": "`UPDATE … AND fencelock.check(…) > 0`",
}


def find_latest_build(
    name: str, how: str, profiles: tuple[str, ...] = ("release", "quick")
) -> Path:
    """Returns cargo's newest build of a file. Its folder is named after the profile."""
    places = [f"{target}{profile}/{name}" for profile in profiles for target in ("", "*-linux-*/")]
    found = [path for place in places for path in CARGO_TARGET.glob(place)]
    if not found:
        sys.exit(f"{name} is not built; run: {how}")
    return max(found, key=lambda path: path.stat().st_mtime)


def find_testserver() -> Path:
    how = "cargo build -p fencelock-testserver"
    return find_latest_build("fencelock-testserver", how, ("debug", "release"))


def _psycopg(name: str, description: str, adapter: str, *arguments: str) -> Contender:
    """Runs on psycopg's binary build, since the pure Python one in .venv would be slower."""
    # mypy skips folders of this name when it checks bench/.
    folder = OUT / f"psycopg-{PSYCOPG}/site-packages"
    pip = [VENV_PYTHON, "-m", "pip", "--disable-pip-version-check", "install", "--quiet"]
    install = [*pip, "--target", str(folder), f"psycopg[binary]=={PSYCOPG}"]
    command = ["env", f"PYTHONPATH={folder}", VENV_PYTHON, str(ADAPTERS / adapter), *arguments]
    return Contender(name, description, command, None if folder.is_dir() else install)


def _java(name: str, description: str, warm_pairs: int, *arguments: str) -> Contender:
    build = ["mvn", "--quiet", "--batch-mode", "--file", str(ADAPTERS / "java"), "compile"]
    command = ["java", f"-Djna.library.path={NATIVE / PLATFORM}"]
    command += ["-cp", f"{OUT}/java/classes:{OUT}/java/lib/*", "Serve", *arguments]
    jdk = Tool("javac", ("--version",), (25,))
    return Contender(
        name, description, command, build, needs=(jdk, Tool("mvn")), warm_pairs=warm_pairs
    )


def _ruby(name: str, description: str, which: str, setting: str) -> Contender:
    command = ["env", setting, "ruby", str(ADAPTERS / "locks.rb"), which]
    return Contender(name, description, command, needs=(Tool("ruby"),), warm_pairs=RUBY_WARM_PAIRS)


def _gem() -> Contender:
    folder = OUT / "gems"
    # The colon at the end stands for the gems of the system.
    path = f"GEM_PATH={folder}:"
    loads = ["env", path, "ruby", "-rlogger", "-ractive_record", "-rpg", "-rwith_advisory_lock"]
    install = ["env", path, f"GEM_HOME={folder}", "gem", "install", "--conservative", "-N", *GEMS]
    build = ["sh", "-c", f"{shlex.join(loads)} -e '' 2>/dev/null || {shlex.join(install)} >&2"]
    gem = _ruby("with_advisory_lock", "`with_advisory_lock`, ActiveRecord", "advisory", path)
    return replace(gem, build=build)


def locks(quick: bool) -> list[Contender]:
    adapter = find_latest_build("fencelock-bench", "cargo build --release -p fencelock-bench")
    library = find_latest_build("libfencelock_uniffi.so", "make setup")
    (NATIVE / PLATFORM).mkdir(parents=True, exist_ok=True)
    shutil.copy(library, NATIVE / PLATFORM)
    rust, python, others = adapter.parent.name, read_profile(PYTHON_STAMP), library.parent.name
    warm_pairs = 100 if quick else DISK_WARM_PAIRS
    return [
        _psycopg(FLOOR, "two empty statements, libpq", "empty_statements_py.py"),
        Contender(RUST, f"fencelock, Rust ({rust})", [str(adapter), "--mode", "blocking"]),
        Contender(
            PYTHON,
            f"fencelock, Python ({python})",
            [VENV_PYTHON, str(ADAPTERS / "fencelock_py.py")],
        ),
        _psycopg(ADVISORY, "`pg_advisory_lock`, psycopg", "advisory_py.py"),
        _java("fencelock-jvm", f"fencelock, Java ({others})", warm_pairs, "fencelock"),
        _java("shedlock", "ShedLock, JdbcTemplate", warm_pairs),
        _ruby(
            "fencelock-ruby",
            f"fencelock, Ruby ({others})",
            "fencelock",
            f"FENCELOCK_NATIVE={NATIVE}",
        ),
        _gem(),
    ]


def writers() -> list[Contender]:
    """Returns a contender for each way to call `check`, with `synchronous_commit` on and off."""
    return [
        _psycopg(f"{check}-{synchronous}", description, "writing_py.py", check, synchronous)
        for check, description in CHECKS.items()
        for synchronous in ("on", "off")
    ]
