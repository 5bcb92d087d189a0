"""What `make test` and `.ci/run` say on a machine that lacks tools, or in a tree that fails."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


def write_program(path, code):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{code}\n")
    path.chmod(0o755)


def copy_into(folder, *names):
    for name in ("scripts/common.sh", "Cargo.toml", *names):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)


def run(command, **options):
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


@pytest.mark.parametrize(
    ("target", "missing"),
    [
        ("demo", ["Rust", "a C compiler", "Python"]),
        ("test", ["Rust", "a C compiler", "Python", "Node", "npm", "redis-server"]),
    ],
)
def test_all_missing_tools_are_listed_at_once(tmp_path, target, missing):
    for name in ("bash", "make", "dirname", "uname", "env"):
        (tmp_path / name).symlink_to(shutil.which(name))
    write_program(tmp_path / "node", "echo v18.19.0")
    write_program(tmp_path / "cargo", "echo cargo 1.87.0")
    done = run(["make", target], cwd=ROOT, env={"PATH": str(tmp_path), "HOME": tmp_path})
    listed = [line[4:] for line in done.stderr.splitlines() if line.startswith("  - ")]
    assert done.returncode != 0
    assert [line[: len(name)] for line, name in zip(listed, missing, strict=True)] == missing


def test_a_compiler_without_c23_is_refused_before_the_tests_build(tmp_path):
    write_program(tmp_path / "cc", '[ "$1" != -std=c23 ]')
    done = run(["make", "test"], cwd=ROOT, env=os.environ | {"PATH": f"{tmp_path}:{os.defpath}"})
    assert done.returncode != 0
    assert "- a C compiler that accepts -std=c23" in done.stderr


def run_ci(folder, demo, test, rest):
    """Runs `.ci/run` with these commands for its three targets."""
    copy_into(folder, ".ci/run")
    write_program(folder / "scripts/setup/require.sh", "")
    write_program(folder / "rustc", "")
    (folder / "Makefile").write_text(f"demo:\n\t@{demo}\ntest:\n\t@{test}\ntest-rest:\n\t@{rest}\n")
    return run([folder / ".ci/run"], env={"PATH": f"{folder}:{os.defpath}", "HOME": folder})


def test_ci_runs_every_stage_and_ends_with_all_failures(tmp_path):
    failure = "echo == failures; echo FAILED a lock; echo 3 passed, 2 failed; exit 1"
    done = run_ci(tmp_path, "echo no Rust; false", failure, "echo last; echo 4 passed, 0 failed")
    end = done.stdout.partition("last\n")[2]
    assert done.returncode == 1
    assert "FAILED a lock" in end
    assert "no Rust" in end
    assert end.endswith("\n7 passed, 3 failed\n")


def test_ci_fails_if_make_test_needs_what_another_stage_installs(tmp_path):
    install = "mkdir -p .venv; touch .venv/trio"
    assert run_ci(tmp_path, "true", f"{install}; test -e .venv/trio", install).returncode == 0
    assert run_ci(tmp_path, "true", "test -e .venv/trio", install).returncode == 1


@pytest.mark.parametrize(
    "changed",
    ["Cargo.lock", "Cargo.toml", "core/src/lib.rs", "bindings/go/internal/module/module.go"],
)
def test_a_change_makes_the_modules_stale(tmp_path, changed):
    checksums = "bindings/wasm/sources.sha256"
    copy_into(tmp_path, checksums, *(ROOT / checksums).read_text().split()[1::2])
    check = [tmp_path / "scripts/build/wasm.sh", "--check"]
    assert run(check).returncode == 0
    with (tmp_path / changed).open("a") as file:
        file.write("\n")
    done = run(check)
    assert done.returncode == 1
    assert done.stderr.endswith(f"run make generated. These differ: {changed}\n")
