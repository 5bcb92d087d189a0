"""Runs the jobs of release.yml as for a pushed tag. scripts/release/rehearse.sh starts this."""

from __future__ import annotations

import functools
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import yaml  # type: ignore[import-untyped]
from actions import Actions
from machine import ROOT, Runner, empty_folder, tool
from registries import Registries
from workflow import (
    RehearsalError,
    Table,
    combinations,
    expand,
    expand_all,
    is_enabled,
    needed_jobs,
)

_TARGET = Path(os.environ["CARGO_TARGET_DIR"])
_LOGS = _TARGET / "test-logs/rehearsal"
_CPU = platform.machine()
_LABEL = "ubuntu-24.04" if _CPU == "x86_64" else "ubuntu-24.04-arm"
# For a tree without an address. It has capitals, which Go escapes, and sorts after most imports.
_EXAMPLE_ADDRESS = "https://github.com/Zeta-Example/fence-lock"
_SHOWN_LINES = 40
# What a maintainer does before a release. The parent commit makes a checkout of depth 1 shallow.
_PREPARE = """
git init --quiet --initial-branch=main . && tar --extract --file "$archive"
git config user.name rehearsal && git config user.email rehearsal@example.com
git add --all --force && git commit --quiet --message "The files of HEAD"
scripts/release/repository.py "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
sed -i 's/ (not yet released)//' CHANGELOG.md
git ls-files '*README.md' | xargs sed -i 's/not published yet/published/'
git commit --quiet --allow-empty --all --message "Prepare the release"
git tag "$GITHUB_REF_NAME" && git clone --quiet --bare . "$origin"
export GNUPGHOME="$RUNNER_TEMP"
gpg=(gpg --batch --quiet --pinentry-mode loopback --passphrase rehearsal)
"${gpg[@]}" --quick-generate-key rehearsal ed25519 sign 1d
"${gpg[@]}" --armor --export-secret-keys >"$origin/secret-key"
gpgconf --kill gpg-agent
"""


def _at_head(name: str) -> str:
    return subprocess.check_output(["git", "show", f"HEAD:{name}"], cwd=ROOT, text=True)


@dataclass
class Rehearsal:
    """One run of the workflow."""

    folder: Path
    workflow: Table
    registries: Registries
    started: float = field(default_factory=time.time)
    passed: int = 0
    not_run: dict[str, list[str]] = field(default_factory=dict)
    """What could not run, by the reason."""

    def __post_init__(self) -> None:
        version = tomllib.loads(_at_head("Cargo.toml"))["workspace"]["package"]["version"]
        package = tomllib.loads(_at_head("core/Cargo.toml"))["package"]
        server, repository = package.get("repository", _EXAMPLE_ADDRESS).split(".com/")
        self._github = {
            "event_name": "push",
            "ref_name": f"v{version}",
            "server_url": f"{server}.com",
            "repository": repository,
        }

    def attempt(self, title: str, work: Callable[[Runner], None], *, fails: bool = False) -> None:
        """Does some work on a new runner, and reports it. With `fails`, it must meet the outage."""
        path, began = _LOGS / f"{re.sub(r'[^-_.a-z0-9]+', '-', title)}.log", time.monotonic()
        error = None
        with path.open("w") as log:
            runner = Runner.start(self.folder, log)
            runner.environment |= {f"GITHUB_{key.upper()}": v for key, v in self._github.items()}
            # The check of `dry-run` would miss the packages of the other runners.
            targets = (f"{_CPU}-unknown-linux-{libc}" for libc in ("gnu", "musl"))
            runner.environment["FENCELOCK_TARGETS"] = " ".join(targets)
            try:
                work(runner)
            except RehearsalError as failure:
                error = str(failure)
        output = path.read_text(errors="replace")
        if fails:
            has_met_outage = error and re.search(r"\b503\b|rehearsal's outage", output)
            error = None if has_met_outage else error or "it has passed in spite of the outage"
        if error:
            print(*output.splitlines()[-_SHOWN_LINES:], sep="\n")
            raise RehearsalError(f"{title}: {error}\nlog: {path}")
        self.passed += 1
        print(f"ok {title:60} {time.monotonic() - began:4.0f} s", flush=True)

    def prepare(self, runner: Runner) -> None:
        """Makes the repository, with a tag on a commit that is ready for the release."""
        archive = runner.temporary / "head.tar"
        subprocess.run(["git", "archive", "--output", archive, "HEAD"], cwd=ROOT, check=True)
        runner.add_to_path(tool("python-3.15") / "bin")
        runner.run(_PREPARE, archive=str(archive), origin=str(empty_folder(self.registries.origin)))
        logs = self.folder / "artifacts/ci/test-logs"
        logs.mkdir(parents=True, exist_ok=True)
        (logs / "core.log").write_text("An earlier attempt of the job `ci` has failed.\n")

    def runs_of(self, name: str) -> Iterator[tuple[str, Callable[[Runner], None]]]:
        """Yields the title and the work of each run of a job that this machine can do."""
        job = self.workflow["jobs"][name]
        for matrix in combinations(job):
            context = {
                "matrix": matrix,
                "github": self._github | {"token": "rehearsal"},
                "secrets": {
                    "MAVEN_GPG_KEY": (self.registries.origin / "secret-key").read_text(),
                    "MAVEN_GPG_PASSPHRASE": "rehearsal",
                    "MAVEN_CENTRAL_TOKEN": "rehearsal",
                },
                "steps": {"crates-io": {"outputs": {"token": "rehearsal"}}},
            }
            title = " ".join([name, *map(_title_of, matrix.values())])
            if "uses" in job:
                self._leave_out(name, "runs .ci/run and the tests of other platforms")
            elif (label := expand(job["runs-on"], context)) != _LABEL:
                self._leave_out(name, f"on {label}")
            elif all("uses" in step or _needs_docker(step) for step in job["steps"]):
                self._leave_out(name, "needs Docker")
            elif is_enabled(job, context):
                yield title, functools.partial(self._run_steps, name, context)

    def _leave_out(self, name: str, reason: str) -> None:
        if name not in self.not_run.setdefault(reason, []):
            self.not_run[reason].append(name)

    def _run_steps(self, name: str, context: Table, runner: Runner) -> None:
        job, needs = self.workflow["jobs"][name], needed_jobs(self.workflow["jobs"], name)
        artifacts = self.folder / "artifacts"
        actions = Actions(runner, name, needs, artifacts, self.registries, self.started)
        for table in (self.workflow, job):
            runner.environment |= expand_all(table.get("env"), context)
        # Builds for glibc and musl link their build scripts differently, and would replace each
        # other's files.
        runner.environment["CARGO_BUILD_BUILD_DIR"] += runner.environment.get("TARGET", "")
        for step in job["steps"]:
            if not is_enabled(step, context):
                continue
            variables = expand_all(step.get("env"), context)
            if "MAVEN_PORTAL" in variables:
                variables["MAVEN_PORTAL"] = self.registries.url("maven")
            if "environment" in job and "https://" in f"{step.get('run')} {variables}":
                raise RehearsalError(f"{name} names an address that the rehearsal can't redirect")
            if "GH_TOKEN" in variables:
                # gh uses plain HTTP only for this host.
                proxy = self.registries.url("github")
                variables |= {"GH_HOST": "github.localhost", "HTTP_PROXY": proxy, "NO_PROXY": "-"}
            if "uses" in step:
                actions.perform(step["uses"], expand_all(step.get("with"), context))
            elif _needs_docker(step):
                self._leave_out(name, "its steps that need Docker")
            else:
                runner.run(expand(step["run"], context), **variables)

    def publish(self, names: list[str]) -> None:
        """Runs each job three times: into an outage, after it, and when all is published."""
        with self.registries.serve(self.folder):
            for name in names:
                for title, work in self.runs_of(name):
                    with self.registries.outage():
                        self.attempt(f"{title}, fails in an outage", work, fails=True)
                    self.attempt(f"{title}, again", work)
                    self.attempt(f"{title}, when all is published", work)
            if {"pypi", "npm"} <= set(names):
                self.attempt("install from the registries", self._install)

    def _install(self, runner: Runner) -> None:
        actions = Actions(runner, "", set(), self.folder, self.registries, self.started)
        actions.checkout()
        actions.setup_python(python_version="3.15")
        actions.setup_node(node_version="26")
        pypi, npm = self.registries.url("pypi"), self.registries.url("npm")
        runner.run(f"scripts/release/test-registries.sh {pypi}/simple/ {npm}")


def _needs_docker(step: Table) -> bool:
    return str(step.get("run")).startswith("docker ")


def _title_of(value: str | Table) -> str:
    """Returns the name of a value in a matrix."""
    return value if isinstance(value, str) else str(value.get("target") or value["name"])


def _work_folder() -> Path:
    """Returns the folder that an unfinished rehearsal has left, or else a new one."""
    # Inside the checkout, cargo and Node would find files of the parent folders.
    link = _TARGET / "rehearsal"
    if not link.exists():
        link.unlink(missing_ok=True)
        link.symlink_to(tempfile.mkdtemp(prefix="fencelock-rehearsal-"))
        link.chmod(0o755)
    return link.resolve()


def main(chosen: list[str]) -> int:
    """Runs the chosen jobs, or all, in the order of the file."""
    workflow = yaml.safe_load(_at_head(".github/workflows/release.yml"))
    jobs = workflow["jobs"]
    # `build/gem` chooses the runs whose titles begin with `build gem`.
    titles = tuple(f"{one.replace('/', ' ')} " for one in chosen) or ("",)
    chosen = [one.partition("/")[0] for one in chosen]
    if unknown := [name for name in chosen if name not in jobs]:
        sys.exit(f"error: there is no job {unknown[0]}; the jobs are: {' '.join(jobs)}")
    names = [name for name in jobs if name in chosen or not chosen]
    publishing = [name for name in names if "environment" in jobs[name]]
    _LOGS.mkdir(parents=True, exist_ok=True)
    folder = _work_folder()
    if not chosen:
        empty_folder(folder / "artifacts")
    print(f"working in {folder}, logs in {_LOGS}", flush=True)
    rehearsal = Rehearsal(folder, workflow, Registries(folder / "origin.git"))
    try:
        rehearsal.attempt("prepare", rehearsal.prepare)
        for name in names:
            for title, work in [] if name in publishing else rehearsal.runs_of(name):
                if f"{title} ".startswith(titles):
                    rehearsal.attempt(title, work)
        if publishing:
            rehearsal.publish(publishing)
    except RehearsalError as error:
        print(f"FAILED {error}\n{rehearsal.passed} passed, 1 failed")
        return 1
    for reason, left_out in rehearsal.not_run.items():
        print(f"left out: {', '.join(left_out)} ({reason})")
    if not chosen:
        shutil.rmtree(empty_folder(folder))
    print(f"{rehearsal.passed} passed, 0 failed")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
