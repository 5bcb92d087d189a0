"""Points the built manual's links to calls at the API reference: api_links.py SITE

A page links a call to its source file, with the call's name as the anchor, so that the link also
works in the repository. The site has a generated entry for the call instead.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

SOURCE_LINK = re.compile(r'href="[^":#]+\.((?:py|ts|h)#[\w.]+)"')


def find_entries(api: Path) -> Iterator[tuple[str, str]]:
    """The end of each possible link, such as `ts#Lock.using`, and its entry's URL below `api`."""
    for page in api.glob("python/*.html"):
        for name in re.findall(r'<h\d id="(fencelock[\w.]*)"', page.read_text()):
            yield f"py#{name}", f"python/{page.name}#{name}"
    for page in api.glob("node/*/fencelock*.*.html"):
        owner = page.stem.removeprefix("fencelock.").removeprefix("fencelock_")
        url = page.relative_to(api).as_posix()
        yield f"ts#{owner}", url
        text = page.read_text().replace("<wbr/>", "")
        for anchor, name in re.findall(r'<h3 [^>]*id="([\w-]+)">.*?<span>(\w+)</span>', text):
            yield f"ts#{owner}.{name}", f"{url}#{anchor}"
    header = "c/fencelock_8h.html"
    for anchor, name in re.findall(r'href="#(\w+)">(fencelock_\w+)<', (api / header).read_text()):
        yield f"h#{name}", f"{header}#{anchor}"


def rewrite_links(page: Path, api: Path, entries: dict[str, str]) -> None:
    def to_entry(link: re.Match[str]) -> str:
        if link[1] not in entries:
            sys.exit(f"{page}: the API reference has no entry for {link[0]}")
        return f'href="{os.path.relpath(api, page.parent)}/{entries[link[1]]}"'

    page.write_text(SOURCE_LINK.sub(to_entry, page.read_text()))


def main(site: Path) -> None:
    api = site / "docs/api"
    entries = dict(find_entries(api))
    for page in site.rglob("*.html"):
        if api not in page.parents:
            rewrite_links(page, api, entries)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
