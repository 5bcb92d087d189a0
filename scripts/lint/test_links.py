"""The link check finds each kind of broken link, and nothing else."""

from __future__ import annotations

import links
import pytest
from links import MAX_PAGES, MAX_WORDS, SUMMARY, find_errors, find_excess

OTHER = "# `try_acquire` & [more](a.md)\n## Twice\n## Twice\n```sh\n# comment\n```\n"


def errors_with(text: str, page: str = "docs/a.md") -> list[str]:
    pages = {SUMMARY: "[A](a.md) [B](b.md)", "docs/a.md": "", "docs/b.md": OTHER, "c/README.md": ""}
    pages[page] = text
    return list(find_errors(pages, {*pages, "c/main.c"}))


@pytest.mark.parametrize(
    "text",
    [
        "[x](b.md#try_acquire--more) [x](b.md#twice-1) [x](../c/main.c)",
        "# Here\n[x](#here)",
        "[x](https://example.org/none.md) `[x](none.md)`\n```\n[x](none.md)\n```",
        '`import "github.com/fencelock/fencelock/bindings/go"`',
    ],
)
def test_good_links_pass(text: str) -> None:
    assert errors_with(text) == []


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("[`x`](none.md)", "no such file"),
        ("![x](none.png)", "no such file"),
        ('<img src="none.png">', "no such file"),
        ("[x]: none.md", "no such file"),
        ("[x](#none)", "no such heading"),
        ("[x](b.md#comment)", "no such heading"),
        ("[x](b.md#twice-2)", "no such heading"),
        ("[x](../c/README.md)", "the site lacks this page"),
        ("[x](../c)", "the site has no folders"),
    ],
)
def test_broken_link_is_reported_with_its_line(text: str, reason: str) -> None:
    (fault,) = errors_with(f"```\ncode\n```\n\n{text}")
    assert fault.startswith("docs/a.md:5: ")
    assert reason in fault


def test_page_outside_the_site_may_link_to_any_page_or_folder() -> None:
    assert errors_with("[x](../c/README.md) [x](../c)", "d/README.md") == []


@pytest.mark.parametrize("fetch", ["pip install git+https://", "go get "])
def test_no_page_fetches_from_the_unpublished_address(
    fetch: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(links, "ADDRESS", None)
    (fault,) = errors_with(f"```sh\n{fetch}github.com/fencelock/fencelock\n```")
    assert "name the path of a clone" in fault


def test_link_by_our_own_address_is_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "ADDRESS", "https://example.org/a/b")
    link = "[x](https://example.org/a/b/blob/main/docs/b.md#{})"
    assert errors_with(link.format("twice"), "d/README.md") == []
    (fault,) = errors_with(link.format("none"), "d/README.md")
    assert "no such heading" in fault


def test_page_in_docs_must_be_in_the_summary() -> None:
    assert errors_with("", "docs/x/new.md") == [f"docs/x/new.md: this page is not in {SUMMARY}"]


def test_the_manual_may_fill_its_budget_but_not_exceed_it() -> None:
    full = {f"docs/{number}.md": "" for number in range(MAX_PAGES)}
    full |= {"docs/0.md": "word " * MAX_WORDS, "README.md": "outside the manual"}
    assert list(find_excess(full)) == []
    pages, words = find_excess(full | {"docs/more.md": "word"})
    assert f"{MAX_PAGES + 1} pages" in pages
    assert f"{MAX_WORDS + 1} words" in words
