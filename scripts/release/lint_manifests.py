"""Checks that the manifests agree, with each other and with a tag: lint_manifests.py [TAG]."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator

from lint_packages import PLATFORMS, VERSION
from repository import READMES, RELATIVE_LINK, ROOT, current_address

_ARTIFACT = r"<artifactId>fencelock(?:-parent|-shedlock|-spring-[\w-]+)?</artifactId>\s*<version>"
_VERSION = r"(\d+\.\d+\.\d+(?:-[a-z]+\.?\d*)?)"
# The files that name the version, as pathspecs, and the text before it. A test that names an older
# version would pass on that release's package.
VERSIONS = {
    "package.json node/package*.json": r'"name": "fencelock",\s*"version": "',
    "*pom.xml *.diff": _ARTIFACT,
    "docs/*.md": r"io\.github\.[\w-]+:fencelock[\w-]*:",
    "docs/start/*.md node/README.md": "/fencelock-",
    "bindings/ruby/lib/fencelock/version.rb": 'VERSION = "',
    "bindings/go/cmd/*.go bindings/go/otelfencelock/*.go": 'const [Vv]ersion = "',
    ":(glob)bindings/go/*/go.mod conformance/*go.mod bench/*go.mod": r"/bindings/go(?:/\w+)? v",
}


def read(name: str) -> str:
    return (ROOT / name).read_text("utf-8")


def find_other_versions() -> Iterator[str]:
    for pathspecs, before in VERSIONS.items():
        command = ["git", "ls-files", "--", *pathspecs.split()]
        names = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
        found = {name: set(re.findall(before + _VERSION, read(name))) for name in names}
        if not any(found.values()):
            yield f"no version is found in {pathspecs}; adapt VERSIONS in {__file__}"
        for name, versions in found.items():
            if versions - {VERSION}:
                yield f"{name} does not have the version {VERSION} of Cargo.toml"
    if f'name = "fencelock"\nversion = "{VERSION}"' not in read("Cargo.lock"):
        yield "Cargo.lock has another version; run cargo update --workspace, and make generated"
    if not re.search(rf"^## {re.escape(VERSION)}\b", read("CHANGELOG.md"), re.M):
        yield f"CHANGELOG.md has no entry for {VERSION}"


def find_obstacles(tag: str) -> Iterator[str]:
    """Yields what must change before this tag can be released."""
    if tag != f"v{VERSION}":
        yield f"the tag is {tag}, but the version is {VERSION}"
    if f"## {VERSION} (not yet released)" in read("CHANGELOG.md"):
        yield f"CHANGELOG.md calls {VERSION} not yet released"
    if not current_address():
        yield "the repository has no address; run scripts/release/repository.py"
    for name in READMES:
        if "not published yet" in read(name):
            yield f"{name} says that fencelock is not published yet; name its registry instead"
        if current_address() and RELATIVE_LINK.search(read(name)):
            yield f"{name} has a relative link; run scripts/release/repository.py again"


def find_errors(tag: str | None) -> Iterator[str]:
    yield from find_other_versions()
    if tag:
        yield from find_obstacles(tag)
    node = json.loads(read("node/package.json"))
    top = json.loads(read("package.json").replace("./node/", "./"))
    for key in ("engines", "main", "types", "exports", "typesVersions", "peerDependencies"):
        if top[key] != node[key]:
            yield f"package.json and node/package.json differ in {key}"
    workflow = read(".github/workflows/release.yml")
    rust = re.compile(r"RUSTUP_TOOLCHAIN(?:=|: )([\d.]+)")
    if rust.findall(workflow) != rust.findall(read(".ci/run")):
        yield "release.yml and .ci/run name different versions of Rust"
    built = set(re.findall(r"target: ([\w-]+)", workflow))
    if not built == set(node["napi"]["targets"]) == set(PLATFORMS):
        yield "release.yml, node/package.json and lint_packages.py name different platforms"
    # Go copies only LICENSE into a module, so that file must contain both licences.
    if not all(read(name) in read("LICENSE") for name in ("LICENSE-MIT", "LICENSE-APACHE")):
        yield "LICENSE lacks the text of LICENSE-MIT or LICENSE-APACHE"


if __name__ == "__main__":
    sys.exit("\n".join(find_errors(sys.argv[1] if len(sys.argv) > 1 else None)) or 0)
