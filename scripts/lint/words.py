#!/usr/bin/env python3
"""Checks that the manual and the texts of the code use the words of the field.

It reads README.md, CHANGELOG.md and docs/*/*.md, and the comments, errors and log messages of the
crates and of every language's package. A sentence begins with a noun: client, holder, waiter,
server. There is one word for one thing: queue, waiter, holder, lease, fencing token, TTL, acquire,
release, renew, hand over, lose. This script can check only some of these rules.

words.py [FILES]: checks these files, or all of the above.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MANUAL = ["README.md", "CHANGELOG.md", ":(glob)docs/*/*.md"]
CODE = [
    *("core/src/*.rs", "bindings/*/src/*.rs", "node/src/*.rs", "python/src/*.rs"),
    *("include/fencelock.hpp", "python/python/*.py*", "node/lib/*.ts", "bindings/go/*.go"),
    *("bindings/jvm/*/src/main/*.kt", "bindings/jvm/examples/*", "bindings/ruby/*.rb"),
    "bindings/jvm/*/src/main/*.java",
]
# Tests, and the files that uniffi generates.
EXCLUDED = re.compile(r"(?:^|[/_])tests?[/.]|fencelock_calls\.")
# The longest sentence of the manual, in words.
LONGEST_SENTENCE = 35
# The longest part of a message, in characters. Many have two: what happened, and what to do.
LONGEST_MESSAGE = 200

# Each pattern to reject, and what to write instead.
WORDS = [
    (r"\bwhoever\b", "holder, waiter, client"),
    (r"(?:^|(?<=[.!?] ))(?:Who|One (?:that|who))\b(?![^.!?]*\?)", "a noun as the subject"),
    (r"\b(?:for|than|from|by) who\b", "a noun: holder, waiter, client"),
    (r"\b(?:stand|next|wait|first|stay)\w* in (?:the |one |no |a )?line\b", "queue, next waiter"),
    (r"\b(?:leav|left|join)\w* the line\b", "queue"),
    (r"(?:^|(?<=[.!?] )|(?<=[,;:] ))[Ee]lse\b", "otherwise"),
    (r"\b(?:nothing but|but for)\b", "only, except"),
    (r"\b(?:is|are|was|were|be|been|being) told\b(?! (?:to|apart)\b)", "is notified"),
    (r"\b(?:giv\w+|gave) (?:(?:it|them|(?:the|a) (?:lock|lease)s?) )?back\b", "release"),
    (r"\b(?:lets?|letting) (?:\w+ )?in\b(?! (?:an?|the|its?|each|one)\b)", "grant the lock to"),
    (r"\bif (?:you|they) say (?:so|nothing else)\b", "by default, if set"),
    (r"\blikewise\b|\bas ever\b|(?<!are )(?<!is )\ball the same\b", "also, still"),
]
# The same for the manual alone: terms that its readers don't know.
MANUAL_WORDS = [
    (r"\bnotes? of (?:a |the )?finished job", "done marker"),
    (r"(?<!recovery )\bpause after a crash\b", "recovery pause"),
]


@dataclass(frozen=True)
class Passage:
    """A paragraph, a comment or a message, with the line on which it begins."""

    line: int
    text: str
    kind: str


def prose(markdown: str) -> Iterator[Passage]:
    """Paragraphs, list items and cells of tables, without code."""

    def blank(code: re.Match[str]) -> str:
        return "\n" * code[0].count("\n")

    text = re.sub(r"^( *)```.*?^\1```", blank, markdown, flags=re.M | re.S)
    text = re.sub(r"<!--.*?-->", blank, text, flags=re.S)
    begun, words = 0, list[str]()
    for number, line in enumerate([*text.split("\n"), ""], 1):
        is_new = re.match(r"\s*(?:$|[-*] |\d+\. |\||#|>)", line)
        if is_new and words:
            yield Passage(begun, " ".join(words), "prose")
            words = []
        if line.startswith("    ") and not words:
            continue
        if line.lstrip().startswith("|"):
            yield from (Passage(number, cell, "prose") for cell in line.split("|") if cell.strip())
        elif line.strip() and not line.startswith("#"):
            begun = begun if words else number
            words.append(re.sub(r"^\s*(?:[-*]|\d+\.|>) ", "", line).strip())


def compile_token_pattern(comment: str, quotes: str) -> re.Pattern[str]:
    """Finds comments and strings. Python's docstrings count as comments."""
    return re.compile(
        rf"""(?P<comment>(?:^[ \t]*{comment}[^\n]*\n)+|{comment}[^\n]*|/\*.*?\*/|\"{{3}}.*?\"{{3}})
        |r(?P<hashes>\#*)".*?"(?P=hashes)
        |'(?:[^'\\]|\\[^u]|\\u\{{\w+\}})'
        |(?P<quote>[{quotes}])(?P<message>(?:\\.|(?!(?P=quote)).)*)(?P=quote)""",
        re.M | re.S | re.X,
    )


HASH_COMMENT_TOKENS = compile_token_pattern(r"\#", "\"'")
SLASH_COMMENT_TOKENS = compile_token_pattern("//", '"`')
COMMENT_MARKERS = re.compile(r'^[ \t]*(?://[/!]?|#|/\*+|\*/?|"""|)[ \t]*', re.M)


def texts(code: str, token_pattern: re.Pattern[str]) -> Iterator[Passage]:
    """Comments and strings, without those of Rust's tests."""
    code = re.split(r"^#\[cfg\(.*\btest\b.*\)\]\n(?:#.*\n)*mod ", code, maxsplit=1, flags=re.M)[0]
    for token in token_pattern.finditer(code):
        line = code.count("\n", 0, token.start()) + 1
        if token["comment"]:
            comment = COMMENT_MARKERS.sub("", token["comment"])
            yield from (
                Passage(line + found.line - 1, found.text, "comment") for found in prose(comment)
            )
        elif token["message"]:
            yield Passage(line, re.sub(r"\\\n\s*", "", token["message"]), "message")


def find_problems(passage: Passage) -> Iterator[str]:
    """Yields each problem of a passage, with what to write instead."""
    plain = re.sub(r"`[^`]*`", "CODE", passage.text)
    plain = re.sub(r"\]\([^)]*\)", "]", plain).replace("**", "").replace("[", "").replace("]", "")
    for pattern, better in WORDS + (MANUAL_WORDS if passage.kind == "prose" else []):
        for hit in re.finditer(pattern, plain):
            around = plain[max(0, hit.start() - 20) : hit.end() + 30]
            yield f"…{around}…: write {better}"
    if passage.kind == "prose":
        for sentence in re.split(r"(?<=[.!?]) ", plain):
            count = len(sentence.split())
            if count > LONGEST_SENTENCE:
                yield f"{sentence[:50]}…: {count} words, please divide it"
    is_message = passage.kind == "message" and re.match(r"[a-z{]", plain)
    if is_message and "\n" not in plain and len(plain) > LONGEST_MESSAGE:
        yield f"{plain[:50]}…: {len(plain)} characters, please shorten it"


def check(path: Path) -> list[str]:
    text = path.read_text()
    token_pattern = (
        HASH_COMMENT_TOKENS if path.suffix in {".py", ".pyi", ".rb"} else SLASH_COMMENT_TOKENS
    )
    passages = prose(text) if path.suffix == ".md" else texts(text, token_pattern)
    name = path.relative_to(ROOT) if path.is_relative_to(ROOT) else path
    return [
        f"{name}:{passage.line}: {fault}"
        for passage in passages
        for fault in find_problems(passage)
    ]


def main() -> None:
    listed = ["git", "ls-files", *MANUAL, *CODE, ":!bindings/go/internal/module"]
    names = sys.argv[1:] or subprocess.check_output(listed, cwd=ROOT, text=True).splitlines()
    found = [fault for name in names if not EXCLUDED.search(name) for fault in check(ROOT / name)]
    sys.exit("\n".join(found) or 0)


if __name__ == "__main__":
    main()
