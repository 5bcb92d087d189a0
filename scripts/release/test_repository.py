"""One command sets the repository's address, and one the version. The tree then passes checks."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from xml.etree import ElementTree

import pytest
from lint_packages import VERSION
from repository import READMES, ROOT, current_address

# The first sorts after most of Go's imports, and the second before them.
LATE, EARLY = "https://github.com/Zeta-Co/fence.lock", "https://github.com/acme/locks"


def run(tree: Path, *command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=tree, capture_output=True, text=True, check=False)


def output(tree: Path, *command: str | Path) -> str:
    done = run(tree, *command)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def script(tree: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run(tree, sys.executable, "scripts/release/repository.py", *arguments)


def copy_of_the_tree(folder: Path) -> Path:
    listed = output(ROOT, "git", "ls-files", "--cached", "--others", "--exclude-standard")
    for name in listed.splitlines():
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name, follow_symlinks=False)
    output(folder, "git", "init", "--quiet")
    output(folder, "git", "add", "--all")
    return folder


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A tree whose address was set, and then changed to LATE."""
    folder = copy_of_the_tree(tmp_path_factory.mktemp("tree"))
    for address in (EARLY, f"{LATE.replace('https://github.com/', 'git@github.com:')}.git"):
        assert script(folder, address).stderr == ""
    output(folder, "git", "add", "--all")
    return folder


def test_only_the_script_puts_an_address_into_a_manifest() -> None:
    manifests = ["*Cargo.toml", "*pyproject.toml", "*package.json", "*pom.xml", "*.gemspec"]
    found = run(ROOT, "git", "grep", "-ho", r"https://github\.com/[^\"< ]*", "--", *manifests)
    named = {address.removesuffix(".git") for address in found.stdout.split()}
    assert named == {current_address()} - {None}


def test_each_manifest_names_the_address(tree: Path) -> None:
    def toml(name: str) -> dict[str, dict[str, object]]:
        return tomllib.loads((tree / name).read_text())

    assert toml("core/Cargo.toml")["package"]["repository"] == LATE
    for folder in ("python", "bindings/cli"):
        assert toml(f"{folder}/pyproject.toml")["project"]["urls"] == {"Repository": LATE}
    for folder in ("node", "bindings/cli/npm"):
        package = json.loads((tree / folder / "package.json").read_text())
        assert package["repository"]["url"] == f"git+{LATE}.git"
    pom = ElementTree.parse(tree / "bindings/jvm/pom.xml")
    fields = [pom.findtext(path) for path in ("{*}url", "{*}scm/{*}url", "{*}groupId")]
    assert fields == [LATE, LATE, "io.github.zeta-co"]
    homepage = 'print Gem::Specification.load("bindings/ruby/fencelock.gemspec").homepage'
    assert output(tree, "ruby", "-e", homepage) == LATE


def test_no_file_keeps_an_earlier_path_or_group(tree: Path) -> None:
    def found(pattern: str) -> set[str]:
        files = [".", ":!conformance/released/*/*", ":!scripts/release/README.md"]
        return set(output(tree, "git", "grep", "-IhoE", pattern, "--", *files).split())

    assert found(r"github\.com/[^/ ]+/[^/ ]+/bindings/go") == {f"{LATE[8:]}/bindings/go"}
    assert {one[9:] for one in found(r"<groupId>io\.github\.[a-z-]+")} == {"io.github.zeta-co"}
    assert found(r"io\.github\.[a-z-]+:fencelock") == {"io.github.zeta-co:fencelock"}
    assert (
        run(tree, "git", "grep", "-l", EARLY[8:]).stdout == "scripts/release/test_repository.py\n"
    )


@pytest.mark.parametrize("name", READMES)
def test_readme_of_a_package_has_only_absolute_links(tree: Path, name: str) -> None:
    links = [part.partition(")")[0] for part in (tree / name).read_text().split("](")[1:]]
    assert any(link.startswith(f"{LATE}/blob/main/docs/") for link in links)
    assert [link for link in links if not link.startswith(("https://", "#"))] == []


def test_links_format_and_generated_files_stay_right(tree: Path) -> None:
    output(tree, sys.executable, "scripts/lint/links.py")
    output(tree, sys.executable, "scripts/release/lint_manifests.py")
    output(tree, "scripts/build/wasm.sh", "--check")
    gofmt = Path(output(tree, os.environ.get("GO", "go"), "env", "GOROOT").strip(), "bin/gofmt")
    files = output(tree, "git", "grep", "-l", LATE[8:], "--", "*.go", ":!docs/examples/postgres")
    assert output(tree, gofmt, "-l", *files.split()) == ""


def test_changes_of_the_migration_guides_still_apply(tree: Path) -> None:
    changes = list(tree.glob("docs/examples/migrating/*/change.diff"))
    assert changes
    for change in changes:
        output(
            tree,
            "git",
            "apply",
            "--check",
            f"--directory={change.parent.relative_to(tree)}",
            change,
        )


def test_check_accepts_only_the_address_that_is_set(tree: Path) -> None:
    assert script(tree, "--check", LATE).returncode == 0
    refused = script(tree, "--check", EARLY)
    assert refused.returncode == 1
    assert f"run scripts/release/repository.py {EARLY}" in refused.stderr
    assert script(tree, LATE).stdout.startswith("0 files changed")
    assert output(tree, "git", "diff", "--name-only") == ""


@pytest.mark.parametrize(
    "address",
    [
        "acme/locks",
        "https://github.com/OWNER/NAME",
        "https://example.org/a/b",
        f"{EARLY}/tree/main",
        "https://secret@github.com/a/b",
    ],
)
def test_bad_address_changes_nothing(tree: Path, address: str) -> None:
    refused = script(tree, address)
    assert refused.returncode == 1
    assert "https://github.com/OWNER/NAME" in refused.stderr
    assert "secret" not in refused.stderr
    assert output(tree, "git", "diff", "--name-only") == ""


def test_manifest_that_cannot_take_the_address_stops_all_changes(tmp_path: Path) -> None:
    tree = copy_of_the_tree(tmp_path)
    (tree / "bindings/ruby/fencelock.gemspec").write_text("")
    assert "fencelock.gemspec has an unexpected layout" in script(tree, LATE).stderr
    assert output(tree, "git", "diff", "--name-only") == "bindings/ruby/fencelock.gemspec\n"


def test_other_entries_of_a_manifest_follow_a_change(tmp_path: Path) -> None:
    tree = copy_of_the_tree(tmp_path)
    script(tree, EARLY)
    manifest, table = tree / "python/pyproject.toml", "[project.urls]\n"
    more = f'{table}Issues = "{EARLY}/issues"\nOther = "{EARLY}-other"\n'
    manifest.write_text(manifest.read_text().replace(table, more))
    assert script(tree, "--check", EARLY).stderr == ""
    assert script(tree, LATE).stderr == ""
    urls = tomllib.loads(manifest.read_text())["project"]["urls"]
    assert urls == {"Issues": f"{LATE}/issues", "Other": f"{EARLY}-other", "Repository": LATE}


def test_one_command_sets_the_version_that_each_manifest_must_have(tmp_path: Path) -> None:
    tree = copy_of_the_tree(tmp_path)
    for name, pattern, line in (
        ("Cargo.toml", '^version = ".*"', 'version = "9.9.9"'),
        ("core/Cargo.toml", '^repository = ".*"', ""),
    ):
        (tree / name).write_text(re.sub(pattern, line, (tree / name).read_text(), flags=re.M))
    errors = run(tree, sys.executable, "scripts/release/lint_manifests.py", "v9.9.9").stderr
    assert "the repository has no address" in errors
    output(tree, "git", "checkout", ".")
    for wrong in ("", "9.9", "v9.9.9", "9.09.9"):
        assert "no version" in run(tree, "scripts/release/release.sh", "version", wrong).stderr
    output(tree, "scripts/release/release.sh", "version", "9.9.9")
    changed = set(output(tree, "git", "diff", "--name-only").split())
    named = {line.split()[0] for line in errors.splitlines()}
    assert changed - {"Cargo.toml"} | {"CHANGELOG.md"} <= named
    assert {"bindings/ruby/lib/fencelock/version.rb", "node/package-lock.json"} < changed
    manifests = ["*pom.xml", "*go.mod", "*package.json", "*.diff", "*.sh", "docs/start"]
    assert run(tree, "git", "grep", "-wE", f"v?{re.escape(VERSION)}", "--", *manifests).stdout == ""
    output(tree, "cargo", "tree", "--locked", "--offline", "--package=fencelock")


def test_manifest_with_another_address_is_refused(tmp_path: Path) -> None:
    tree = copy_of_the_tree(tmp_path)
    script(tree, EARLY)
    manifest = tree / "python/pyproject.toml"
    manifest.write_text(manifest.read_text().replace(EARLY, LATE))
    assert "python/pyproject.toml does not name" in script(tree, "--check", EARLY).stderr
    assert "already has `[project.urls]`" in script(tree, EARLY).stderr
