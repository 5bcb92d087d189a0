"""Checks the links of all Markdown files, and that `make docs` can build a site from them.

A link must lead to a file of the repository, and to a heading that the file has. The site has
only the pages of docs/SUMMARY.md and the files that they link to, and no folders. The manual must
also stay within its budget of pages and words.

`links.py --site` prints the files of the site instead.
"""

from __future__ import annotations

import posixpath
import re
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[2]
ADDRESS = tomllib.loads((ROOT / "core/Cargo.toml").read_text())["package"].get("repository")
SUMMARY = "docs/SUMMARY.md"
MAX_PAGES = 55
MAX_WORDS = 45_000
# Until the repository's address is set, Go's import path is one that a stranger could claim.
UNOWNED_ADDRESS = re.compile(r"(?://|\bgo (?:get|install) )github\.com/fencelock\b")
BLOCK = re.compile(r"^( *)```.*?^\1```|<!--.*?-->", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"(`+)[^\n]+?\1")
LINK = re.compile(r"""\]\(<?([^\s)>]+)|^ *\[[^]^]+\]: +(\S+)|\b(?:href|src)="([^"]+)""", re.M)


@dataclass(frozen=True)
class Link:
    page: str
    line: int
    written: str
    # The path in the repository, and the heading in that file.
    target: str
    anchor: str

    def __str__(self) -> str:
        return f"{self.page}:{self.line}: {self.written}"


def without_blocks(markdown: str) -> str:
    return BLOCK.sub(lambda block: "\n" * block[0].count("\n"), markdown)


def links_of(page: str, markdown: str) -> Iterator[Link]:
    """The links of a page that lead into the repository."""
    text = CODE.sub("", without_blocks(markdown))
    for found in LINK.finditer(text):
        written = found[1] or found[2] or found[3]
        # The READMEs of the packages link by the repository's address.
        own = re.match(rf"{re.escape(ADDRESS)}/(?:blob|raw)/main/", written) if ADDRESS else None
        url = urlsplit(written[own.end() :] if own else written)
        if url.scheme or url.netloc:
            continue
        folder = "" if own else posixpath.dirname(page)
        target = posixpath.normpath(posixpath.join(folder, unquote(url.path))) if url.path else page
        line = text.count("\n", 0, found.end()) + 1
        yield Link(page, line, written, target, unquote(url.fragment))


def anchors_of(markdown: str) -> set[str]:
    """The anchors that GitHub and mdBook give to the headings, and those written in HTML."""
    text = without_blocks(markdown)
    anchors = set(re.findall(r'<\w+ (?:id|name)="([^"]+)"', text))
    seen: Counter[str] = Counter()
    for heading in re.findall(r"^#{1,6} +(.*?) *$", text, re.MULTILINE):
        title = re.sub(r"\]\([^)]*\)", "", heading)
        slug = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        anchors.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return anchors


def site_pages(pages: dict[str, str]) -> set[str]:
    return {link.target for link in links_of(SUMMARY, pages[SUMMARY])}


def find_errors(pages: dict[str, str], files: set[str]) -> Iterator[str]:
    """`pages` has the text of each Markdown file, and `files` all paths of the repository."""
    folders = {parent.as_posix() for file in files for parent in Path(file).parents}
    anchors = {page: anchors_of(text) for page, text in pages.items()}
    site = site_pages(pages)
    for page, text in pages.items():
        if page.startswith("docs/") and page not in site and page != SUMMARY:
            yield f"{page}: this page is not in {SUMMARY}"
        if not ADDRESS and UNOWNED_ADDRESS.search(text):
            yield f"{page}: nothing is published at github.com/fencelock; name the path of a clone"
        is_on_site = page in site
        for link in links_of(page, text):
            if link.target not in files and link.target not in folders:
                yield f"{link}: there is no such file"
            elif link.anchor and link.target in pages and link.anchor not in anchors[link.target]:
                yield f"{link}: there is no such heading"
            elif is_on_site and link.target in pages and link.target not in site:
                yield f"{link}: the site lacks this page; add it to {SUMMARY}"
            elif is_on_site and link.target in folders:
                yield f"{link}: the site has no folders; link to a file"


def find_excess(pages: dict[str, str]) -> Iterator[str]:
    """Reports a manual that has more pages or words than its budget. Words count as in `wc -w`."""
    manual = [text for page, text in pages.items() if page.startswith("docs/")]
    words = sum(len(text.split()) for text in manual)
    for count, limit, unit in [(len(manual), MAX_PAGES, "pages"), (words, MAX_WORDS, "words")]:
        if count > limit:
            yield f"docs/ has {count} {unit}, but may have {limit}; see CONTRIBUTING.md"


def main() -> int:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    files = {file for file in listed if (ROOT / file).is_file()}
    pages = {file: (ROOT / file).read_text() for file in sorted(files) if file.endswith(".md")}
    if found := [*find_errors(pages, files), *find_excess(pages)]:
        print(*found, sep="\n", file=sys.stderr)
        return 1
    if sys.argv[1:] == ["--site"]:
        site = site_pages(pages)
        links = [link for page in site for link in links_of(page, pages[page])]
        print(*sorted(site | {link.target for link in links}), sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
