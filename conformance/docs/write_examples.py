"""`write_examples.py FOLDER` writes the manual's Python examples as modules, for mypy.

Each page or linked file becomes a package, and each example keeps its line numbers.
"""

import re
import shutil
import sys
from pathlib import Path

from pages import FOLDER, Example, all_examples, example_in

# The recipes import these examples by their file names.
TOP_LEVEL = {"recipes/clients.py", "recipes/clients_aio.py"}
# The names that a fragment takes from the program around it.
CONTEXTS = {
    "postgres/advisory.py": [
        "from contextlib import suppress",
        "import fencelock, psycopg",
        "db: psycopg.Connection",
        "locks: fencelock.Client",
    ],
}


def identifier_of(text: str) -> str:
    return re.sub(r"\W", "_", text)


def path_of(example: Example) -> Path:
    file = Path(example.name or f"line_{example.line}.py").name
    if example.name in TOP_LEVEL:
        return Path(file)
    return Path(identifier_of(example.page), file)


def main(folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    for example in [*all_examples(), example_in(FOLDER / "sqlalchemy_fixture.py")]:
        if example.language != "python":
            continue
        file = folder / path_of(example)
        file.parent.mkdir(parents=True, exist_ok=True)
        if file.parent != folder:
            (file.parent / "__init__.py").touch()
        context = "; ".join(CONTEXTS.get(example.name or "", []))
        # Mode "x" fails if two examples of a page have the same file name.
        with file.open("x", encoding="utf-8") as module:
            module.write(context + "\n" * (example.line - 1) + example.code)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
