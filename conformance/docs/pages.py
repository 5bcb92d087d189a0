"""Cuts the examples out of the manual's Markdown.

An example is a fenced block that is not indented. A comment on the line before it, such as
`<!-- postgres/job.py -->`, marks it with a name, by which a test claims it (test_pages.py).
An example that a page only links to is a file of `LINKED`, and is named by its path there.

`pages.py PAGE LANGUAGE` prints a page's first example in that language.
"""

import re
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(
    r"^(?:<!-- (?P<name>[^\n]+) -->\n)?```(?P<language>\w*)[^\n]*\n(?P<code>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
FOLDER = ROOT / "docs/examples"
# Files in that folder. Its other files are whole projects, or their tests name them directly.
LINKED = [
    "every/*.*",
    "passing/*.py",
    "recipes/*.py",
    "reentrant.py",
    "stopping.mts",
    "stopping_aio.py",
    "zookeeper/*.*",
]
LANGUAGES = {".java": "java", ".mts": "ts", ".py": "python"}


@dataclass(frozen=True)
class Example:
    # The path of the page, or of the example's own file, in the repository.
    page: str
    # The line of the page on which the code begins.
    line: int
    language: str
    name: str | None
    code: str

    def __str__(self) -> str:
        return self.name or f"{self.page}:{self.line}"


def examples_of(page: str) -> list[Example]:
    text = (ROOT / page).read_text(encoding="utf-8")
    return [
        Example(page, text.count("\n", 0, block.start("code")) + 1, **block.groupdict())
        for block in BLOCK.finditer(text)
    ]


def example_in(file: Path, name: str | None = None) -> Example:
    """The example that is a whole file."""
    code = file.read_text(encoding="utf-8")
    return Example(file.relative_to(ROOT).as_posix(), 1, LANGUAGES[file.suffix], name, code)


@cache
def all_examples() -> list[Example]:
    """The examples of the pages at the top and in docs/, and the files of `LINKED`."""
    pages = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/*/*.md")])
    files = sorted(file for pattern in LINKED for file in FOLDER.glob(pattern))
    return [
        *(one for page in pages for one in examples_of(page.relative_to(ROOT).as_posix())),
        *(example_in(file, file.relative_to(FOLDER).as_posix()) for file in files),
    ]


def marked(prefix: str = "") -> dict[str, str]:
    """The code of each example whose name starts with `prefix`, by the rest of its name."""
    return {
        example.name.removeprefix(prefix): example.code
        for example in all_examples()
        if example.name and example.name.startswith(prefix)
    }


def main(page: str, language: str) -> None:
    found = [example for example in examples_of(page) if example.language == language]
    if not found:
        sys.exit(f"{page} has no example in {language}")
    sys.stdout.buffer.write(found[0].code.encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
