"""Stands in for the actions that release.yml uses. Each accepts only the inputs that it follows."""

from __future__ import annotations

import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from machine import Runner, give_to_user, tool
from registries import Registries
from workflow import RehearsalError, matches


@dataclass
class Actions:
    """The actions of one job. An action's method has the last part of the action's name."""

    runner: Runner
    job: str
    needs: set[str]
    artifacts: Path
    """Has a folder for each job, and in that one for each of its artifacts."""
    registries: Registries
    started: float
    """When the rehearsal began, in seconds since 1970."""

    def perform(self, action: str, inputs: dict[str, str]) -> None:
        """Performs a step with `uses`."""
        print(f"$ uses {action} {inputs}", file=self.runner.log, flush=True)
        method = getattr(self, action.split("@")[0].split("/")[-1].replace("-", "_"), None)
        if method is None:
            raise RehearsalError(
                f"the rehearsal has no stand-in for {action}; add one to {__file__}"
            )
        method(**{name.replace("-", "_"): value for name, value in inputs.items()})

    def checkout(self) -> None:
        # With the same file times in each job, cargo reuses what an earlier job has compiled.
        self.runner.run(
            'git -c advice.detachedHead=false clone --quiet --depth 1 --branch "$GITHUB_REF_NAME"'
            ' "$origin" . && git ls-files -z | xargs -0 touch --no-dereference --date "@$time"',
            origin=self.registries.origin.as_uri(),
            time=str(self.started),
        )

    def upload_artifact(self, name: str, path: str, overwrite: str = "false") -> None:
        if overwrite != "true":
            raise RehearsalError(f"without `overwrite`, a second attempt can't upload {name}")
        source, folder = self.runner.workspace / path, self.artifacts / self.job / name
        base, pattern = (source, "**/*") if source.is_dir() else (source.parent, source.name)
        files = [file for file in base.glob(pattern) if file.is_file()]
        if not files:
            raise RehearsalError(f"the artifact {name} has no file")
        shutil.rmtree(folder, ignore_errors=True)
        for file in files:
            copy = folder / file.relative_to(base)
            copy.parent.mkdir(parents=True, exist_ok=True)
            # An artifact keeps neither permissions nor links.
            shutil.copyfile(file, copy)

    def download_artifact(
        self, name: str = "", pattern: str = "*", path: str = ".", merge_multiple: str = "false"
    ) -> None:
        # No job waits for the logs of `ci`, but any job may find them.
        found = [one for job in {*self.needs, "ci"} for one in self.artifacts.glob(f"{job}/*")]
        found = [one for one in found if matches(name or pattern, one.name)]
        if not found:
            raise RehearsalError(f"no job that {self.job} needs has left {name or pattern}")
        for artifact in found:
            folder = "" if name or merge_multiple == "true" else artifact.name
            shutil.copytree(artifact, self.runner.workspace / path / folder, dirs_exist_ok=True)
        give_to_user(self.runner.workspace)

    def setup_python(self, python_version: str) -> None:
        self.runner.add_to_path(tool(f"python-{python_version}") / "bin")

    def setup_go(self, go_version: str, cache: str) -> None:
        self.runner.add_to_path(tool(f"go-{go_version}") / "bin")

    def setup_ruby(self, ruby_version: str) -> None:
        self.runner.add_to_path(tool(f"ruby-{ruby_version}") / "bin")

    def setup_java(self, distribution: str, java_version: str) -> None:
        # The system's JDK trusts the system's certificates, which one from conda-forge does not.
        self._use_installed("java", f" {java_version}.")

    def setup_maven(self, maven_version: str) -> None:
        self._use_installed("mvn", f"Maven {maven_version.rpartition('.')[0]}.")

    def _use_installed(self, program: str, version: str) -> None:
        """Gives the job this machine's program, which must print `version`."""
        self.runner.add_to_path(Path(shutil.which(program) or program).resolve().parent)
        self.runner.run(f'{program} --version | grep -F "$version"', version=version)

    def actions_setup_cmake(self, cmake_version: str) -> None:
        self.runner.add_to_path(tool(f"cmake-{cmake_version}") / "bin")

    def gcc(self) -> None:
        self.runner.add_to_path(tool("gcc-16") / "commands")

    def setup_node(self, node_version: str, registry_url: str = "") -> None:
        modules = tool(f"node-{node_version}") / "node_modules"
        self.runner.add_to_path(modules / ".bin")
        if registry_url:
            url = self.registries.url("npm")
            settings = self.runner.temporary / ".npmrc"
            token = f"{url.removeprefix('http:')}/:_authToken=rehearsal"
            settings.write_text(f"registry={url}\n{token}\nfetch-retries=0\n")
            self.runner.environment["NPM_CONFIG_USERCONFIG"] = str(settings)

    def gh_action_pypi_publish(self, packages_dir: str, skip_existing: str = "false") -> None:
        command = [sys.executable, "-m", "twine", "upload", "--disable-progress-bar"]
        command += ["--repository-url", self.registries.url("pypi"), "-u", "none", "-p", "none"]
        command += ["--skip-existing"] if skip_existing == "true" else []
        command += sorted(map(str, (self.runner.workspace / packages_dir).iterdir()))
        # The jobs' user may have no access to this Python, so twine only gets the job's variables.
        log, variables = self.runner.log, self.runner.environment
        if subprocess.call(command, env=variables, stdout=log, stderr=subprocess.STDOUT) != 0:
            raise RehearsalError("twine could not upload the packages")

    def configure_rubygems_credentials(self) -> None:
        self.runner.environment |= {
            "RUBYGEMS_HOST": self.registries.url("rubygems"),
            "GEM_HOST_API_KEY": "rehearsal",
        }

    def crates_io_auth_action(self) -> None:
        self.runner.environment |= {
            "CARGO_REGISTRY_DEFAULT": "rehearsal",
            "CARGO_REGISTRIES_REHEARSAL_INDEX": f"sparse+{self.registries.url('crates')}/",
            "CARGO_REGISTRIES_REHEARSAL_TOKEN": "rehearsal",
        }
