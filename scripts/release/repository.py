#!/usr/bin/env python3
"""Sets the address of the repository, in all files that name it.

repository.py https://github.com/OWNER/NAME   rewrites the files; a later run can change the address
repository.py --check ADDRESS                 fails unless the files name this address

The address goes into the manifests, the links of the packages' READMEs, and Go's import path.
Maven's group becomes io.github.OWNER, as Maven Central gives an owner no other. Java's packages
keep their names.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ADDRESS = re.compile(r"(?:https://github\.com/|git@github\.com:)(([^\W_][\w-]*)/\w[\w.-]*)", re.A)
READMES = [f"{folder}README.md" for folder in ("", "python/", "node/", "bindings/cli/")]
READMES += ["bindings/ruby/README.md"]
"""The pages that registries show. No registry can follow their relative links."""

# The snapshots of releases must not change.
_FILES = [".", ":!conformance/released/*/*"]
_CHECKSUMS = "bindings/wasm/sources.sha256"
RELATIVE_LINK = re.compile(r"(!?)(\[[^]]*\])\((?!\w+:|#)([^)\s]+)\)")
_GO_IMPORTS = re.compile(r'(?:^\t(?:[\w.]+ )?"[^"\n]+"(?: +//.*)?\n)+', re.M)

_POM = """\
  <url>{address}</url>
  <scm child.scm.connection.inherit.append.path="false"
       child.scm.developerConnection.inherit.append.path="false"
       child.scm.url.inherit.append.path="false">
    <connection>scm:git:{address}.git</connection>
    <developerConnection>scm:git:{address}.git</developerConnection>
    <url>{address}</url>
  </scm>
"""
_NPM = '  "repository": {{ "type": "git", "url": "git+{address}.git", "directory": "%s" }},\n'
_PYPI = '[project.urls]\nRepository = "{address}"\n\n'
_GEM = '  spec.homepage = spec.metadata["source_code_uri"] = "{address}"\n'
# For each manifest: the start of the line before which the address goes, and the text with it.
_ENTRIES = {
    "core/Cargo.toml": ("readme = ", 'repository = "{address}"\n'),
    "python/pyproject.toml": ("[project.optional-dependencies]", _PYPI),
    "bindings/cli/pyproject.toml": ("[tool.maturin]", _PYPI),
    "node/package.json": ('  "keywords"', _NPM % "node"),
    "bindings/cli/npm/package.json": ('  "keywords"', _NPM % "bindings/cli"),
    "bindings/jvm/pom.xml": ("  <licenses>", _POM),
    "bindings/ruby/fencelock.gemspec": ("  spec.files = ", _GEM),
}


class AddressError(Exception):
    """The address is invalid, or a file can't take it."""


def _read(name: str) -> str:
    return (ROOT / name).read_bytes().decode()


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _find(pattern: str, name: str) -> str | None:
    found = re.search(pattern, _read(name), re.M)
    return found[1] if found else None


def current_address() -> str | None:
    """Returns the repository's address, or None while none is set."""
    return _find(r'^repository = "(.*)"', "core/Cargo.toml")


def maven_group() -> str:
    """Returns the group of the jars."""
    return _find(r"<groupId>(.*)</groupId>", "bindings/jvm/pom.xml") or ""


def link_prefixes(address: str) -> tuple[str, str]:
    """Returns what precedes a file's path in a link to it, and in the source of an image."""
    return f"{address}/blob/main/", f"{address}/raw/main/"


def _parse(text: str) -> tuple[str, str]:
    """Returns the address in its plain form, and its owner."""
    found = ADDRESS.fullmatch(text.removesuffix("/").removesuffix(".git"))
    if not found or found[1] == "OWNER/NAME":
        # The text is not repeated, as the URL of a remote can have a token in it.
        raise AddressError(
            "give the address as https://github.com/OWNER/NAME, with your account and repository;"
            " the release runs on GitHub"
        )
    return f"https://github.com/{found[1]}", found[2]


def _files_with(text: str) -> list[str]:
    command = ["git", "grep", "-z", "--files-with-matches", "--fixed-strings", text, "--"]
    done = subprocess.run([*command, *_FILES], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    # 1 means that no file has the text.
    if done.returncode > 1:
        raise AddressError("this needs git, and a clone of the repository")
    return done.stdout.decode().split("\0")[:-1]


def _with_entry(name: str, text: str, old: str | None, new: str) -> str:
    if old and old in text:
        # Other entries, such as one for the issues, may also have the address.
        return re.sub(rf"{re.escape(old)}(?=\.git\b|[^\w.-])", new, text)
    anchor, entry = _ENTRIES[name]
    key = re.split(r"[{\n]", entry)[0]
    if f"\n{key}" in text:
        raise AddressError(f"{name} already has `{key.strip()}`; remove that, and run this again")
    if f"\n{anchor}" not in text:
        raise AddressError(f"{name} has an unexpected layout; adapt _ENTRIES in {__file__}")
    return text.replace(f"\n{anchor}", f"\n{entry.format(address=new)}{anchor}", 1)


def _with_absolute_links(name: str, text: str, old: str | None, new: str) -> str:
    page, image = link_prefixes(new)
    if old:
        text = text.replace(f"]({old}/", f"]({new}/")

    def absolute(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join(posixpath.dirname(name), link[3]))
        return f"{link[1]}{link[2]}({image if link[1] else page}{path})"

    return RELATIVE_LINK.sub(absolute, text)


def _with_sorted_imports(source: str) -> str:
    """Sorts each group of imports as gofmt does, which the maintainer may not have."""

    def sort(group: re.Match[str]) -> str:
        lines = group[0].splitlines(keepends=True)
        return "".join(sorted(lines, key=lambda line: line.split('"')[1]))

    return re.sub(r"(?ms)^import \($.*?^\)", lambda block: _GO_IMPORTS.sub(sort, block[0]), source)


def _rewritten_files(address: str, owner: str) -> dict[str, str]:
    """Returns the new text of each file that changes."""
    texts: dict[str, str] = {}

    def edit(name: str, change: Callable[[str, str], str]) -> None:
        texts[name] = change(name, texts.get(name) or _read(name))

    def replace_everywhere(old: str, new: str) -> None:
        for name in _files_with(old):
            edit(name, lambda _, text: text.replace(old, new))

    old = current_address()
    for name in _ENTRIES:
        edit(name, lambda name, text: _with_entry(name, text, old, address))
    for name in READMES:
        edit(name, lambda name, text: _with_absolute_links(name, text, old, address))
    module = _find(r"^module (\S+)", "bindings/go/go.mod") or ""
    replace_everywhere(module, f"{address.removeprefix('https://')}/bindings/go")
    for name in [name for name in texts if name.endswith(".go")]:
        edit(name, lambda _, text: _with_sorted_imports(text))
    for form in ("<groupId>{}</groupId>", "{}:fencelock"):
        replace_everywhere(form.format(maven_group()), form.format(f"io.github.{owner.lower()}"))

    # The generated files now are what `make generated` would write, so current ones stay current.
    checksums = _read(_CHECKSUMS)
    for name, text in texts.items():
        checksums = checksums.replace(f"{_hash(_read(name))}  {name}", f"{_hash(text)}  {name}")
    texts[_CHECKSUMS] = checksums
    return {name: text for name, text in texts.items() if text != _read(name)}


def set_address(text: str) -> int:
    """Rewrites the files, or none if one can't take the address. Returns how many have changed."""
    texts = _rewritten_files(*_parse(text))
    for name, content in texts.items():
        (ROOT / name).write_bytes(content.encode())
    return len(texts)


def check(text: str) -> None:
    """Fails unless this address is set."""
    (address, _), current = _parse(text), current_address()
    if current != address:
        found = f"the address {current}, where case matters" if current else "no address"
        raise AddressError(
            f"the repository is {address}, but its files have {found};"
            f" run scripts/release/repository.py {address}, and commit the result"
        )
    for name in _ENTRIES:
        if address not in _read(name):
            raise AddressError(f"{name} does not name the repository {address}; correct it")


def main(arguments: list[str]) -> str | None:
    """Does what the command line names. Returns the error, if there is one."""
    try:
        if len(arguments) == 2 and arguments[0] == "--check":
            check(arguments[1])
        elif len(arguments) == 1 and not arguments[0].startswith("-"):
            print(f"{set_address(arguments[0])} files changed; the jars' group is {maven_group()}")
        else:
            return __doc__
    except AddressError as error:
        return f"error: {error}"
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
