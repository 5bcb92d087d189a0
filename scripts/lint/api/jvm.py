"""Compares what the JVM packages show with what the released ones did, by javap. Fails on a break.

A compiled program finds a member by its whole signature: each that was there has to be there. With
--renew it writes the released ones anew.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RELEASED = ROOT / "conformance/released/jvm/signatures.txt"
MODULES = [ROOT / "bindings/jvm" / name for name in ("fencelock", "shedlock", "spring-integration")]
DECLARED = re.compile(
    r"^package (?P<package>[\w.]+)"
    r"|^public [a-z ]*(?:class|interface|object) (?P<name>\w+)"
    r"(?P<inner>(?:<.*>)? (?:internal|private) constructor)?",
    re.M,
)


def public_classes() -> Iterator[tuple[str, bool]]:
    """The classes that are public in the sources, and whether callers can make one.

    In bytecode more are public.
    """
    for module in MODULES:
        for file in sorted([*module.glob("src/main/**/*.kt"), *module.glob("src/main/**/*.java")]):
            if "generated" in file.parts or file.name == "fencelock_calls.kt":
                continue
            package, text = "", file.read_text()
            for found in DECLARED.finditer(text):
                package = found["package"] or package
                if found["name"]:
                    can_be_made = not found["inner"] or "public constructor(" in text
                    yield f"{package}.{found['name']}", can_be_made


def shown(names: list[str]) -> dict[str, list[str]]:
    """What javap says of each class, its own line first. One that is gone is not there."""
    path = ":".join(str(module / "target/classes") for module in MODULES)
    command = ["javap", "-public", "-cp", path, *names]
    told = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    # Kotlin's names for what is internal.
    internal = re.compile(r"\$fencelock|access\$|DefaultConstructorMarker")
    classes: dict[str, list[str]] = {}
    lines: list[str] = []
    for line in told.stdout.splitlines():
        if line.startswith("public"):
            lines = classes[name_of(line)] = [line]
        elif line.startswith(" ") and not internal.search(line):
            lines.append(line.strip())
    return classes


def name_of(line: str) -> str:
    return re.split(r"(?:class|interface) ", line)[1].split()[0].split("<")[0]


def renew() -> None:
    can_be_made = dict(public_classes())
    text = ""
    for name, (head, *rest) in shown(list(can_be_made)).items():
        text += head + "\n"
        for line in rest:
            # In Kotlin the constructor is internal; those without arguments are not.
            made_inside = line.startswith(f"public {name}(") and not line.endswith("();")
            if can_be_made[name] or not made_inside:
                text += f"  {line}\n"
    RELEASED.write_text(text)


def stays(was: str, now: list[str]) -> bool:
    """Whether programs find what they found. What is not final any more can be used as before."""
    if was in now or was.replace(" final ", " ", 1) in now:
        return True
    if not was.endswith("{"):
        return False
    # A class may have got more interfaces.
    old, new = (set(re.split(r"[ ,]+", line)) for line in (was, now[0]))
    return old - new <= {"final"} and not (new - old) & {"final", "abstract"}


def main() -> int:
    if "--renew" in sys.argv:
        renew()
        return 0
    lines = RELEASED.read_text().splitlines()
    now = shown([name_of(line) for line in lines if line.startswith("public")])
    missing, name = [], ""
    for line in lines:
        name = name_of(line) if line.startswith("public") else name
        if name not in now or not stays(line.strip(), now[name]):
            missing.append(f"{name} lacks: {line.strip()}")
    for line in missing:
        print(line)
    return bool(missing)


if __name__ == "__main__":
    sys.exit(main())
