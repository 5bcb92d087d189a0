"""Compares the JVM packages' public API with the released one, by javap. Fails on a break.

Compiled programs look members up by their full signature, so each released signature must still
exist. --renew records today's API as the released one.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RELEASED = ROOT / "conformance/released/jvm/signatures.txt"
MODULES = [
    ROOT / "bindings/jvm" / name
    for name in ("fencelock", "shedlock", "spring-boot-starter", "spring-integration")
]
DECLARED = re.compile(
    r"^package (?P<package>[\w.]+)"
    r"|^public [a-z ]*(?:class|@?interface|object) (?P<name>\w+)"
    r"(?P<inner>(?:<.*>)? (?:internal|private) constructor)?",
    re.M,
)


def public_classes() -> Iterator[tuple[str, bool]]:
    """Yields each class that is public in the sources, and whether callers can construct it.

    The bytecode can't tell: Kotlin's internal classes are public there.
    """
    for module in MODULES:
        for file in sorted([*module.glob("src/main/**/*.kt"), *module.glob("src/main/**/*.java")]):
            if "generated" in file.parts or file.name == "fencelock_calls.kt":
                continue
            package, text = "", file.read_text()
            for found in DECLARED.finditer(text):
                package = found["package"] or package
                if found["name"]:
                    is_constructible = not found["inner"] or "public constructor(" in text
                    yield f"{package}.{found['name']}", is_constructible


def read_signatures(names: list[str]) -> dict[str, list[str]]:
    """Returns javap's lines for each class that exists: its declaration, then its members."""
    path = ":".join(str(module / "target/classes") for module in MODULES)
    command = ["javap", "-public", "-cp", path, *names]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    # Kotlin's mangled names for internal members.
    internal = re.compile(r"\$fencelock|access\$|DefaultConstructorMarker")
    classes: dict[str, list[str]] = {}
    lines: list[str] = []
    for line in result.stdout.splitlines():
        if line.startswith("public"):
            lines = classes[name_of(line)] = [line]
        elif line.startswith(" ") and not internal.search(line):
            lines.append(line.strip())
    return classes


def name_of(line: str) -> str:
    return re.split(r"(?:class|interface) ", line)[1].split()[0].split("<")[0]


def renew() -> None:
    is_constructible = dict(public_classes())
    text = ""
    for name, (head, *rest) in read_signatures(list(is_constructible)).items():
        text += head + "\n"
        for line in rest:
            # Constructors with arguments may be internal in Kotlin; the others are public.
            is_internal_constructor = line.startswith(f"public {name}(") and not line.endswith(
                "();"
            )
            if is_constructible[name] or not is_internal_constructor:
                text += f"  {line}\n"
    RELEASED.write_text(text)


def is_compatible(released: str, now: list[str]) -> bool:
    """Whether a released declaration is still usable. Dropping `final` is compatible."""
    if released in now or released.replace(" final ", " ", 1) in now:
        return True
    if not released.endswith("{"):
        return False
    # A class may have gained interfaces.
    old, new = (set(re.split(r"[ ,]+", line)) for line in (released, now[0]))
    return old - new <= {"final"} and not (new - old) & {"final", "abstract"}


def main() -> int:
    if "--renew" in sys.argv:
        renew()
        return 0
    lines = RELEASED.read_text().splitlines()
    now = read_signatures([name_of(line) for line in lines if line.startswith("public")])
    missing, name = [], ""
    for line in lines:
        name = name_of(line) if line.startswith("public") else name
        if name not in now or not is_compatible(line.strip(), now[name]):
            missing.append(f"{name} lacks: {line.strip()}")
    for line in missing:
        print(line)
    return bool(missing)


if __name__ == "__main__":
    sys.exit(main())
