"""Checks that the manifests agree, with each other and with a tag: lint_manifests.py [TAG]."""

import json
import re
import sys
from collections.abc import Iterator

from lint_packages import PLATFORMS, VERSION
from repository import READMES, ROOT

# Each file that names the version, and the text before it.
VERSIONS = {
    "package.json": '"version": "',
    "node/package.json": '"version": "',
    "bindings/jvm/pom.xml": "<version>",
    "bindings/jvm/fencelock/pom.xml": "<version>",
    "bindings/jvm/shedlock/pom.xml": "<version>",
    "bindings/jvm/spring-integration/pom.xml": "<version>",
    "bindings/jvm/spring-boot-starter/pom.xml": "<version>",
    "bindings/ruby/lib/fencelock/version.rb": 'VERSION = "',
    "bindings/go/otelfencelock/go.mod": "/bindings/go v",
    "bindings/go/goredisfencelock/go.mod": "/bindings/go v",
    "bindings/go/gocronfencelock/go.mod": r"/bindings/go(?:/\w+)? v",
    "bindings/go/redsync/go.mod": r"/bindings/go(?:/\w+)? v",
    "CHANGELOG.md": "## ",
}


def read(name: str) -> str:
    return (ROOT / name).read_text("utf-8")


def find_errors(tag: str | None) -> Iterator[str]:
    for name, before in VERSIONS.items():
        found = re.search(rf"{before}([\w.-]+)", read(name))
        # A Go module may require several of ours.
        every = re.findall(rf"{before}([\w.-]+)", read(name)) if name.endswith("go.mod") else []
        if not found or {found[1], *every} != {VERSION}:
            yield f"{name} does not have the version {VERSION} of Cargo.toml"
    if tag and tag != f"v{VERSION}":
        yield f"the tag is {tag}, but the version is {VERSION}"
    if tag and f"## {VERSION} (not yet released)" in read("CHANGELOG.md"):
        yield f"CHANGELOG.md calls {VERSION} not yet released"
    for name in READMES:
        if tag and "not published yet" in read(name):
            yield f"{name} says that fencelock is not published yet, which its registry would show"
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
