"""The scripts that try the packages work on GitHub's runners."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from repository import ROOT


@pytest.mark.parametrize("status", [0, 3])
def test_failed_clean_up_keeps_the_exit_status(status: int) -> None:
    fail_after = 'chmod() { false; }; rm() { command rm "$@"; false; }'
    script = f"set -e; {fail_after}; source scripts/release/first_lock.sh; exit {status}"
    done = subprocess.run(["bash", "-c", script], cwd=ROOT, check=False)
    assert done.returncode == status


def test_sources_are_served_from_a_checkout_of_one_commit(tmp_path: Path) -> None:
    origin, clone = tmp_path / "origin", tmp_path / "clone"
    for folder in ("scripts", "core/src/protocol/redis/lua"):
        shutil.copytree(ROOT / folder, origin / folder)
    shutil.copy(ROOT / "Cargo.toml", origin)
    commit = "git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test"
    script = f"git init -q; {commit}; git add .; {commit}"
    script += f"; git clone -q --depth 1 {origin.as_uri()} {clone}"
    subprocess.run(["bash", "-ec", script], cwd=origin, check=True)
    # The script reports an unknown part after it has made and cloned its repository.
    command: list[str | Path] = [clone / "scripts/release/test-sources.sh", "none"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "there is no part none" in done.stderr
