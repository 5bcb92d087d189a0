"""Stands in for a runner: a user without root, and an empty home and workspace for each job."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from workflow import RehearsalError

ROOT = Path(__file__).resolve().parents[3]
_NOBODY = 65534
# How this machine reaches the package registries. No credential for publishing gets into a job.
_INHERITED = re.compile(
    r"(?i)(https?|no)_proxy|GOPROXY|PIP_INDEX_URL|PIP_CERT|SSL_CERT_(FILE|DIR)|\w+_CA_(BUNDLE|CERTS)"
    r"|RUSTUP_DIST_SERVER|FENCELOCK_PROFILE"
)
# Debian's own tools are as old as a runner's. Newer ones in /usr/local would hide a missing step.
_SYSTEM_PATH = "/usr/bin:/bin:/usr/sbin"


def tool(name: str) -> Path:
    """Installs a tool of scripts/setup/tools, and returns its folder."""
    return Path(subprocess.check_output([ROOT / "scripts/setup/tool.sh", name], text=True).strip())


def give_to_user(folder: Path) -> None:
    """Makes the jobs' user the owner of a folder and all that is in it."""
    if os.getuid() == 0:
        subprocess.run(["chown", "-R", "-h", f"{_NOBODY}:{_NOBODY}", folder], check=True)


def empty_folder(folder: Path) -> Path:
    """Creates a folder of the jobs' user, in place of an earlier one."""
    if folder.exists():
        # Go's module cache is read-only.
        subprocess.run(["chmod", "-R", "u+w", folder], check=True)
        shutil.rmtree(folder)
    folder.mkdir(parents=True)
    give_to_user(folder)
    return folder


@dataclass
class Runner:
    """The state of one job."""

    workspace: Path
    temporary: Path
    environment: dict[str, str]
    log: IO[str]

    @classmethod
    def start(cls, folder: Path, log: IO[str]) -> Runner:
        """Prepares for a job. Jobs share only downloads, and cargo's intermediate files."""
        # The paths are the same for each job, as cargo would otherwise compile everything again.
        workspace, home, temporary = (empty_folder(folder / one) for one in ("work", "home", "tmp"))
        cache = folder / "cache"
        if not cache.exists():
            proxies = cache / "cargo/bin"
            proxies.mkdir(parents=True)
            shutil.copy(shutil.which("rustup") or "rustup", proxies)
            for name in ("cargo", "rustc"):
                (proxies / name).symlink_to("rustup")
            give_to_user(cache)
        environment = {name: os.environ[name] for name in os.environ if _INHERITED.fullmatch(name)}
        environment |= {
            "CI": "true",
            "no_proxy": f"127.0.0.1,{os.environ.get('no_proxy', '')}",
            "LANG": "C.UTF-8",
            "HOME": str(home),
            "RUNNER_TEMP": str(temporary),
            "PATH": f"{cache}/cargo/bin:{_SYSTEM_PATH}",
            "CARGO_HOME": f"{cache}/cargo",
            "CARGO_BUILD_BUILD_DIR": f"{cache}/cargo-build",
            "RUSTUP_HOME": f"{cache}/rustup",
            # A job that does not install its Rust must not get it by surprise.
            "RUSTUP_AUTO_INSTALL": "0",
            "XDG_CACHE_HOME": str(cache),
            "GOMODCACHE": f"{cache}/go-modules",
            "npm_config_cache": f"{cache}/npm",
            # Java takes its home from the system's list of users.
            "JAVA_TOOL_OPTIONS": f"-Duser.home={cache}",
        }
        runner = cls(workspace, temporary, environment, log)
        runner.add_to_path(tool("gh") / "bin")
        return runner

    def add_to_path(self, folder: Path) -> None:
        """Puts a folder at the start of PATH, for the rest of the job."""
        if self.status('test -x "$folder"', folder=str(folder)) != 0:
            raise RehearsalError(
                f"the jobs' user can't reach {folder}; rehearse in a clone that all users can read"
            )
        self.environment["PATH"] = f"{folder}:{self.environment['PATH']}"

    def status(self, script: str, **variables: str) -> int:
        """Runs a script as GitHub's `shell: bash` does, and returns its exit status."""
        user = _NOBODY if os.getuid() == 0 else None
        return subprocess.run(
            ["bash", "--noprofile", "--norc", "-eo", "pipefail", "-c", script],
            cwd=self.workspace,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=self.log,
            stderr=subprocess.STDOUT,
            user=user,
            group=user,
            extra_groups=[] if user else None,
            umask=0o022,
            check=False,
        ).returncode

    def run(self, script: str, **variables: str) -> None:
        """Runs a script, which must succeed."""
        print(f"$ {script.strip()}", file=self.log, flush=True)
        if status := self.status(script, **variables):
            raise RehearsalError(f"exit status {status} of: {script.strip()}")
