"""Splits wasm2go's translation into several Go packages, so that compiling it needs less memory.

    split_go_module.py TRANSLATION FOLDER IMPORT_PATH

Go's compiler keeps a whole package in memory, and the translation is one type `Module` with
thousands of methods. They are spread over the packages FOLDER/part1, part2 and so on, with each
method after those that it calls. Each package's `Module` embeds that of the previous one, so calls
stay as they are, and Go compiles only one part at a time. The package in FOLDER comes last.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

# The compiler's memory grows with the lines of a part: bench/results/other.md has the measurement.
LINES_PER_PART = 70_000

METHOD = re.compile(r"^func \(m \*Module\) (\w+)\(.*\{\n(?:.*\n)*?\}\n", re.MULTILINE)
MEMBER = re.compile(r"\bm\.(\w+)")
# The private methods and fields of `Module`. Other packages need them, so they get a prefix.
PRIVATE_NAMES = r"fn\d+|[gt]\d+|elements|memory|wasmMemory|_host"


def split(methods: dict[str, str]) -> Iterator[str]:
    """Yields the source of each part's methods. None of them calls a method of a later part."""
    callees = {
        name: [member for member in MEMBER.findall(source) if member in methods]
        for name, source in methods.items()
    }
    visited: set[str] = set()

    def callees_first(name: str) -> Iterator[str]:
        if name not in visited:
            visited.add(name)
            for callee in callees[name]:
                yield from callees_first(callee)
            yield name

    part: list[str] = []
    lines = 0
    placed: set[str] = set()
    # Methods that are called but not placed yet. A part can't end within such a cycle of calls.
    missing: set[str] = set()
    for name in (name for root in methods for name in callees_first(root)):
        if lines >= LINES_PER_PART and not missing:
            yield "".join(part)
            part = []
            lines = 0
        part.append(methods[name])
        lines += methods[name].count("\n")
        if lines > 1.5 * LINES_PER_PART:
            sys.exit(f"a cycle of calls near {name} is too large for one of Go's packages")
        placed.add(name)
        missing = missing.union(callees[name]) - placed
    yield "".join(part)


def cut(text: str, pattern: str) -> tuple[str, str]:
    """Returns the first match of the pattern, and the text without it."""
    found = re.search(pattern, text, re.MULTILINE | re.DOTALL)
    if not found:
        sys.exit(f"wasm2go's output has no match for {pattern}; adapt {__file__}")
    return found[0], text[: found.start()] + text[found.end() :]


def main(translation: str, folder: str, import_path: str) -> None:
    rest = Path(translation).read_text("utf-8")
    header, rest = cut(rest, r"\A.*?^\)\n")
    data, rest = cut(rest, r"^const data0 = .*")
    rest = re.sub(rf"(\bm\.|\(m \*Module\) )({PRIVATE_NAMES})\b", r"\1M\2", rest)
    constructor, rest = cut(rest, r"^func New\(.*?^\}\n")
    limits, rest = cut(rest, r"^const \(\n\tminMem.*?^\)\n")
    types, rest = cut(rest, r"^type Module .*?(?=^func \(m \*Module\))")
    types = re.sub(rf"\b({PRIVATE_NAMES})\b", r"M\1", types)
    methods = {found[1]: found[0] for found in METHOD.finditer(rest)}
    # Each package gets a copy of wasm2go's small functions, such as `load32`.
    helpers = METHOD.sub("", rest)

    def write(file: Path, previous: str | None, code: str) -> None:
        start = header.replace("package module", f"package {file.parent.name}")
        if previous is None:
            start += types
        else:
            start += f'\nimport previous "{import_path}/{previous}"\n\n'
            start += "type Module struct{ previous.Module }\n"
            start += "type Xhost = previous.Xhost\ntype Memory = previous.Memory\n"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(start + limits + code + helpers, "utf-8")

    previous = None
    for number, code in enumerate(split(methods), 1):
        name = f"part{number}"
        write(Path(folder, name, "module.go"), previous, code)
        previous = name
    write(Path(folder, "module.go"), previous, constructor + data)


if __name__ == "__main__":
    main(*sys.argv[1:])
