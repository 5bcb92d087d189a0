"""The command on a real API server of Kubernetes."""

import subprocess
from collections.abc import Callable

import pytest
from metrics import server
from shell import eventually, fencelock, holds

pytestmark = pytest.mark.ci


def test_a_job_is_run_once_listed_and_forced(
    start: Callable[..., subprocess.Popen[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    with server("kubernetes") as url:
        monkeypatch.setenv("FENCELOCK_URL", url)
        job = ["run", "report", "--ttl", "60s", "--once-every", "1h", "--", "echo", "ran"]
        assert [fencelock(*job).stdout for _ in range(2)] == ["ran\n", ""]
        holder = start("run", "leader", "--ttl", "9s", "--label", "pod-7", "--", "sleep", "600")
        eventually(lambda: holds("leader"), "the lock is held")
        listed = fencelock("ls").stdout
        assert "leader" in listed and "pod-7" in listed and "report" not in listed
        doctor = fencelock("doctor", "--probe")
        assert doctor.returncode == 0 and "every permission" in doctor.stdout, doctor
        assert fencelock("release", "leader", "--force").returncode == 0
        eventually(lambda: holder.poll() is not None, "the holder has ended")
        assert holder.returncode != 0


def test_doctor_prints_the_role_that_is_missing() -> None:
    with server("kubernetes", "get", "create") as url:
        doctor = fencelock("doctor", "--url", url)
    assert doctor.returncode == 1
    assert "Leases: patch,watch,list,delete" in doctor.stdout
    assert "create role fencelock --resource=leases" in doctor.stdout


def test_a_run_says_that_its_release_has_failed() -> None:
    # A new Lease is created with its holder, so only the release needs `patch`.
    with server("kubernetes", "get", "create") as url:
        run = fencelock("run", "x", "--url", url, "--", "true")
    assert run.returncode == 0 and "may stay taken" in run.stderr, run
