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


def test_ci_runs_every_stage_and_ends_with_all_failures(tmp_path):
    copy_into(tmp_path, ".ci/run")
    failure = "echo == failures; echo FAILED badly formatted; echo 3 passed, 2 failed; exit 1"
    write_program(tmp_path / "scripts/test/run.sh", f"echo seed 1; {failure}")
    write_program(tmp_path / "scripts/setup/require.sh", "")
    write_program(tmp_path / "rustc", "")
    stages = "test:\n\t@echo no server; false\ntest-rest:\n\t@echo last; echo 4 passed, 0 failed\n"
    (tmp_path / "Makefile").write_text(stages)
    done = run([tmp_path / ".ci/run"], env={"PATH": f"{tmp_path}:{os.defpath}", "HOME": tmp_path})
    end = done.stdout.partition("last\n")[2]
    assert done.returncode == 1
    assert "badly formatted" in end
    assert "no server" in end
    assert end.endswith("\n7 passed, 3 failed\n")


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
