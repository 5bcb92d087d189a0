"""Checks that the manifests agree, also with a tag, or sets their version. release.sh calls it."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator

from lint_packages import PLATFORMS, VERSION
from repository import READMES, RELATIVE_LINK, ROOT, current_address

_ARTIFACT = r"<artifactId>fencelock(?:-parent|-shedlock|-spring-[\w-]+)?</artifactId>\s*<version>"
_VERSION = r"\d+\.\d+(?P<patch>\.\d+(?:-[a-z]+\.?\d*)?)?"
# The files that name the version, as pathspecs, and the text before it. A test that names an older
# version would pass on that release's package.
VERSIONS = {
    "Cargo.toml": r'\[workspace\.package\]\s+version = "',
    "Cargo.lock": r'name = "fencelock[\w-]*"\s+version = "',
    "docs/*Cargo.toml docs/*.diff": r'fencelock = \{ version = "',
    "*CMakeLists.txt": r"find_package\(fencelock ",
    "package.json node/package*.json": r'"name": "fencelock",\s*"version": "',
    "*pom.xml *.diff": _ARTIFACT,
    "docs/*.md": r"io\.github\.[\w-]+:fencelock[\w-]*:",
    f"docs/start/*.md {' '.join(READMES)}": r"/fencelock-|\$module@v|Version (?=\S+ is not )",
    "bindings/ruby/lib/fencelock/version.rb": 'VERSION = "',
    "bindings/go/otelfencelock/*.go": 'const [Vv]ersion = "',
    "*go.mod": r"/bindings/go(?:/\w+)? v(?!0\.0\.0)",
    "conformance/suites/*/run docs/*.sh scripts/test/*.sh": r'mod edit -require[ =]"\$path\S*@v',
}


def read(name: str) -> str:
    return (ROOT / name).read_text("utf-8")


def files_with_version(version: str) -> dict[str, str]:
    """Returns the new text of each file that names another version."""

    def replace(found: re.Match[str]) -> str:
        # Requirements for cargo and CMake have no patch number.
        return found[1] + (version if found["patch"] else ".".join(version.split(".")[:2]))

    texts: dict[str, str] = {}
    for pathspecs, before in VERSIONS.items():
        command = ["git", "ls-files", "--", *pathspecs.split()]
        names = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
        pattern = re.compile(f"({before}){_VERSION}")
        if not any(pattern.search(read(name)) for name in names):
            sys.exit(f"no version is found in {pathspecs}; adapt VERSIONS in {__file__}")
        texts |= {name: pattern.sub(replace, texts.get(name) or read(name)) for name in names}
    return {name: text for name, text in texts.items() if text != read(name)}


def set_version(version: str) -> None:
    if not re.fullmatch(r"\.".join(["(0|[1-9][0-9]*)"] * 3), version) or version == "0.0.0":
        sys.exit(f"{version!r} is no version; give three numbers, such as 0.2.0")
    texts = files_with_version(version)
    for name, text in texts.items():
        (ROOT / name).write_bytes(text.encode())
    print(f"{len(texts)} files changed; add {version} to CHANGELOG.md, and run make generated")


def find_other_versions() -> Iterator[str]:
    for name in files_with_version(VERSION):
        yield f"{name} has another version; run scripts/release/release.sh version {VERSION}"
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
    if sys.argv[1:2] == ["--set"]:
        set_version(" ".join(sys.argv[2:]))
    else:
        sys.exit("\n".join(find_errors(sys.argv[1] if len(sys.argv) > 1 else None)) or 0)
