"""Checks the packages in a folder against what the registries, the licences and the systems demand.

lint_packages.py FOLDER [--complete]: with --complete, no platform's package may be missing.
FENCELOCK_TARGETS names the platforms of a release that can't build all, separated by spaces.
"""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from repository import ROOT, current_address, maven_group

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
REPOSITORY = current_address()
NEWEST_GLIBC = (2, 28)
GLIBC_FILES = re.compile(r"lib(c|m|dl|rt|util|pthread)\.so\.\d|ld-linux-.*")
MACOS_FILES = re.compile(rb"/usr/lib/|/System/Library/Frameworks/|@rpath/")
ELF, MACH_O, PE, WASM = b"\x7fELF", b"\xcf\xfa\xed\xfe", b"MZ\x90\x00", b"\0asm"
# How a wheel, an npm package and a gem name each platform.
PLATFORMS = {
    "x86_64-unknown-linux-gnu": ("manylinux*x86_64", "linux-x64-gnu", "x86_64-linux"),
    "aarch64-unknown-linux-gnu": ("manylinux*aarch64", "linux-arm64-gnu", "aarch64-linux"),
    "x86_64-unknown-linux-musl": ("musllinux*x86_64", "linux-x64-musl", "x86_64-linux-musl"),
    "aarch64-unknown-linux-musl": ("musllinux*aarch64", "linux-arm64-musl", "aarch64-linux-musl"),
    "x86_64-apple-darwin": ("macosx*x86_64", "darwin-x64", "x86_64-darwin"),
    "aarch64-apple-darwin": ("macosx*arm64", "darwin-arm64", "arm64-darwin"),
    "x86_64-pc-windows-msvc": ("win_amd64", "windows-x64", None),
}
TARGETS = os.environ.get("FENCELOCK_TARGETS", "").split() or list(PLATFORMS)

Files = dict[str, bytes]


def unpack(name: str, data: bytes) -> Files:
    if name.endswith((".whl", ".jar", ".zip")):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            return {one: archive.read(one) for one in archive.namelist()}
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        members = [(one.name, tar.extractfile(one)) for one in tar if one.isfile()]
        files = {one: content.read() for one, content in members if content}
    return unpack("data.tar.gz", files["data.tar.gz"]) if name.endswith(".gem") else files


def check_elf(where: str, data: bytes) -> Iterator[str]:
    with tempfile.NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        command = ["readelf", "--wide", "--segments", "--dynamic", "--version-info", "--relocs"]
        output = subprocess.check_output([*command, file.name], text=True)
    if where.startswith("fencelock-static-"):
        if "(NEEDED)" in output or "program interpreter" in output:
            yield "is not linked statically"
        return
    is_musl = "musl" in where
    for needed in re.findall(r"\(NEEDED\).*\[(.*)\]", output):
        if not (needed == "libc.so" if is_musl else GLIBC_FILES.fullmatch(needed)):
            yield f"needs {needed}"
    versions = {(int(a), int(b)) for a, b in re.findall(r"Name: GLIBC_(\d+)\.(\d+)", output)}
    if versions and (is_musl or max(versions) > NEWEST_GLIBC):
        yield "needs glibc {}.{}".format(*max(versions))
    is_program = "program interpreter" in output
    if is_musl and not is_program and re.search(r"STATIC_TLS|R_\w+_(TPOFF|TLS_TPREL)", output):
        yield "has initial-exec TLS, which musl refuses to load"


def check_mach_o(data: bytes) -> Iterator[str]:
    at = 32
    for _ in range(int.from_bytes(data[16:20], "little")):
        kind, size, name = (int.from_bytes(data[at + i : at + i + 4], "little") for i in (0, 4, 8))
        needed = data[at + name : at + size].split(b"\0")[0]
        # 12 is LC_LOAD_DYLIB.
        if kind == 12 and not MACOS_FILES.match(needed):
            yield f"needs {needed.decode()}, which macOS lacks"
        at += size


def check_binary(where: str, data: bytes) -> Iterator[str]:
    """Yields the problems of a binary. `where`, its package and path, names its platform."""
    is_mac, is_windows = re.search("darwin|macosx", where), re.search(r"win_|windows", where)
    if not data.startswith(MACH_O if is_mac else PE if is_windows else ELF):
        yield "is for another system"
        return
    is_arm = data[4] == 12 if is_mac else not is_windows and data[18] == 183
    if is_arm != bool(re.search("aarch64|arm64", where)):
        yield "is for another processor"
    if is_mac:
        yield from check_mach_o(data)
    elif not is_windows:
        yield from check_elf(where, data)


def check_package(name: str, files: Files) -> Iterator[str]:
    by_name = {path.rpartition("/")[2]: data for path, data in files.items()}
    for licence in ("LICENSE-MIT", "LICENSE-APACHE"):
        if by_name.get(licence, b"").split() != (ROOT / licence).read_bytes().split():
            yield f"lacks {licence}"
    compiled = {path: data for path, data in files.items() if data[:4] in (ELF, MACH_O, PE, WASM)}
    if compiled and b"sha1_smol" not in by_name.get("NOTICE-THIRD-PARTY.txt", b""):
        yield "lacks NOTICE-THIRD-PARTY.txt"
    if not compiled and re.search(r"linux|darwin|macosx|windows|\.whl$", name):
        yield "has nothing compiled"
    for path, data in compiled.items():
        if not data.startswith(WASM):
            yield from (f"{path} {fault}" for fault in check_binary(f"{name}/{path}", data))
    if name.endswith(".tgz"):
        # npm compares this URL with the repository in which the workflow runs.
        url = json.loads(files["package/package.json"]).get("repository", {}).get("url")
        if url != (REPOSITORY and f"git+{REPOSITORY}.git"):
            yield f"names the repository {url}"


def check_bundle(files: Files, complete: bool) -> Iterator[str]:
    """Faults of the bundle for Maven Central: central.sonatype.org/publish/requirements."""
    for module in ("-parent", "", "-shedlock", "-spring-integration", "-spring-boot-starter"):
        artifact = f"fencelock{module}"
        base = f"{maven_group().replace('.', '/')}/{artifact}/{VERSION}/{artifact}-{VERSION}"
        jars = [] if artifact == "fencelock-parent" else [".jar", "-sources.jar", "-javadoc.jar"]
        for end in (
            kind + sum for kind in [".pom", *jars] for sum in ("", ".asc", ".md5", ".sha1")
        ):
            if not files.get(base + end):
                yield f"lacks {base}{end}"
        address = ["url", "scm"] if REPOSITORY or complete else []
        inherited = [] if jars else ["licenses", "developers", *address]
        for field in ("name", "description", *inherited):
            if f"\n  <{field}".encode() not in files.get(f"{base}.pom", b""):
                yield f"{base}.pom lacks <{field}>"
        if jars and f"{base}.jar" in files:
            jar = unpack(".jar", files[f"{base}.jar"])
            yield from (f"{artifact}: {fault}" for fault in check_package(artifact, jar))
            count = sum(path.endswith((".so", ".dylib")) for path in jar)
            wanted = sum(bool(PLATFORMS[target][2]) for target in TARGETS) if complete else 1
            if artifact == "fencelock" and count < wanted:
                yield f"the jar has {count} native libraries, not {wanted}"


def expected_patterns(targets: Iterable[str]) -> Iterator[str]:
    """Patterns for all files of a release for these platforms."""
    yield from (f"fencelock-{VERSION}.{end}" for end in ("tar.gz", "tgz", "crate"))
    yield from (f"fencelock_cli-{VERSION}.tar.gz", f"fencelock-cli-{VERSION}.tgz")
    yield f"fencelock-maven-{VERSION}.zip"
    for target in targets:
        wheel, npm, gem = PLATFORMS[target]
        if target.endswith("musl"):
            cpu = "amd64" if target.startswith("x86_64") else "arm64"
            yield f"fencelock-static-{VERSION}-linux-{cpu}.tar.gz"
        yield f"fencelock-{VERSION}-*-abi3-{wheel}.whl"
        yield f"fencelock_cli-{VERSION}-*-{wheel}.whl"
        yield from (f"{name}-{npm}-{VERSION}.tgz" for name in ("fencelock", "fencelock-cli"))
        yield f"fencelock-c-{VERSION}-{target}.tar.gz"
        if gem:
            yield f"fencelock-{VERSION}-{gem}.gem"


def find_errors(folder: Path, complete: bool) -> Iterator[str]:
    known = {pattern: list(folder.glob(pattern)) for pattern in expected_patterns(PLATFORMS)}
    if complete:
        yield from (f"{one} is missing" for one in expected_patterns(TARGETS) if not known[one])
    packages = sorted(path for path in folder.iterdir() if path.is_file())
    if not packages:
        yield f"{folder} has no package"
    for path in packages:
        if not any(path in found for found in known.values()):
            yield f"{path.name} is no package of version {VERSION}"
            continue
        files = unpack(path.name, path.read_bytes())
        is_bundle = path.suffix == ".zip"
        found = check_bundle(files, complete) if is_bundle else check_package(path.name, files)
        yield from (f"{path.name}: {fault}" for fault in found)
    print(f"{len(packages)} packages checked")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.exit("\n".join(find_errors(Path(sys.argv[1]), "--complete" in sys.argv)) or 0)
