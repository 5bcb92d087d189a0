"""Checks that each tool, part of the set-up and requirement that a script names is declared.

Many scripts run only weekly or for a release, and would find a wrong name only then. A name that a
script computes is not checked, except in the runner's commands and in the release's rehearsal.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Set
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

_NAME = r"[a-z][\w.+-]*(?![\w.+$*{-])"
# The arguments of a command in a shell's line, or in a list or call of Python's.
_ARGUMENTS = rf"""((?:(?: +| *\\\n *|"[)\]]*, ["']|"\), "){_NAME})+)"""
_QUOTED = rf"""\(["']({_NAME}(?:", "{_NAME})*)["']"""
_USES = {
    "tool": [
        rf'scripts/setup/tool\.sh"?{_ARGUMENTS}',
        rf"\b(?:tool_folder|jvm_tool) ({_NAME})",
        rf"\b(?:tool_folder|tool){_QUOTED}",
        rf"\$TOOLS/({_NAME})/",
    ],
    # A test makes stand-ins for scripts in a folder `clone`, and gives their code as the next text.
    "part": [rf'(?<!clone/)scripts/setup/setup\.sh"?{_ARGUMENTS}'],
    "requirement": [rf"scripts/setup/require\.sh{_ARGUMENTS}"],
}
_SETUP = "scripts/setup/setup.sh"
_SETUP_USES = {"tool": [rf"(?:\{{|&&|\|\||\n   ) install{_ARGUMENTS}"]}
# The rehearsal uses the machine's own Java and Maven.
_VERSION_INPUT = r"""\b(?!java|maven)([a-z]+)[-_]version(?:: |=)"?([\w.]+)"""
_REHEARSED = (".github/workflows/release.yml", "scripts/release/rehearsal/rehearse.py")
_SCRIPTS = ["*.sh", "*.py", "*.yml", "*/run", "Makefile", ":!scripts/lint/test_tools.py"]


def _find_names(file: str, text: str) -> Iterator[tuple[str, str]]:
    """Yields the kind and the name of all that a script asks for."""
    # Comments have sentences, whose words would pass for arguments.
    code = re.sub(r"(?m)(^| )# .*", "", text)
    for uses in [_USES, _SETUP_USES] if file == _SETUP else [_USES]:
        for kind, patterns in uses.items():
            for pattern in patterns:
                for arguments in re.findall(pattern, code):
                    yield from ((kind, name) for name in re.findall(_NAME, arguments))
    if file in _REHEARSED:
        yield from (("tool", "-".join(found)) for found in re.findall(_VERSION_INPUT, code))


def find_errors(scripts: Mapping[str, str], declared: Mapping[str, Set[str]]) -> list[str]:
    """Returns a line for each name in these scripts that is not declared for its kind."""
    return sorted(
        {
            f"{file}: there is no {kind} {name}"
            for file, text in scripts.items()
            for kind, name in _find_names(file, text)
            if name not in declared[kind]
        }
    )


def _output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True)


def main() -> int:
    """Prints each name that is not declared."""
    files = _output("git", "ls-files", "--cached", "--others", "--exclude-standard", *_SCRIPTS)
    scripts = {name: (ROOT / name).read_text() for name in files.splitlines() if _exists(name)}
    groups = ["test-all", "search", "release-check"]
    scripts["scripts/test/runner"] = _output("scripts/test/run.sh", "--dry-run", *groups)
    declared = {
        "tool": set(_output("scripts/setup/tool.sh", "--list").split()),
        "part": set(re.findall(r"(?m)^set_up_(\w+)\(\)", scripts[_SETUP])),
        "requirement": set(re.findall(r"(?m)^    (\w+)\)", scripts["scripts/setup/require.sh"])),
    }
    errors = find_errors(scripts, declared)
    for error in errors:
        print(error)
    return bool(errors)


def _exists(name: str) -> bool:
    """git also lists a file whose deletion is not committed yet."""
    return (ROOT / name).is_file()


if __name__ == "__main__":
    sys.exit(main())
