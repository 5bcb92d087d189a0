"""What words.py finds in the manual and in code, and what it leaves alone."""

from pathlib import Path

from words import check

MANUAL = """# Who waits

Waiters queue, and `who waits` is code. Is one told to wait? Who holds what?

Who waits stands in line,
and is told when the lock is given back.

```sh
echo "else"
```

| a lock | nobody but for one gets it |
|---|---|
"""

CODE = """/// The holder is notified, and others who wait as well.
/// One that
/// is lost is none.
fn held() {
    let sign = '"'; // Else it is lost.
    panic!("nobody has it; \\
        whoever asks");
}

#[cfg(test)]
mod tests {
    // Whoever reads this knows it.
}
"""

PYTHON = '''"""Locks. Else nothing."""

def lock(name):
    """Takes it.

    Args:
        name: Shown to whoever looks.
    """
    # One that
    # is lost is none.
    raise Error("it's told", 'nobody \\' but for one')
'''

KOTLIN = """/**
 * Waits, and
 * stands in line.
 */
fun lock(sign: Char = '"') = fail("$name is given back") // Who has it?
"""


def problems_in(path: Path, text: str) -> list[tuple[int, str]]:
    """The line and the advice of each fault."""
    path.write_text(text)
    faults = [fault.removeprefix(f"{path}:").split(": ", 1) for fault in check(path)]
    return [(int(line), fault.rsplit("…: ", 1)[1]) for line, fault in faults]


def test_prose_is_checked_and_code_in_it_is_not(tmp_path: Path) -> None:
    assert problems_in(tmp_path / "page.md", MANUAL) == [
        (5, "write a noun as the subject"),
        (5, "write queue, next waiter"),
        (5, "write is notified"),
        (5, "write release"),
        (12, "write only, except"),
    ]


def test_comments_and_messages_are_checked_and_tests_are_not(tmp_path: Path) -> None:
    assert problems_in(tmp_path / "code.rs", CODE) == [
        (1, "write a noun as the subject"),
        (5, "write otherwise"),
        (6, "write holder, waiter, client"),
    ]


def test_each_language_has_its_own_comments_and_strings(tmp_path: Path) -> None:
    assert problems_in(tmp_path / "lock.py", PYTHON) == [
        (1, "write otherwise"),
        (6, "write holder, waiter, client"),
        (9, "write a noun as the subject"),
        (11, "write only, except"),
    ]
    assert problems_in(tmp_path / "Lock.kt", KOTLIN) == [
        (2, "write queue, next waiter"),
        (5, "write release"),
    ]


def test_long_sentences_and_messages_are_found(tmp_path: Path) -> None:
    sentence = " ".join(["word"] * 35)
    assert problems_in(tmp_path / "page.md", f"{sentence}. {sentence}.") == []
    assert problems_in(tmp_path / "page.md", f"{sentence} more.") == [
        (1, "36 words, please divide it")
    ]
    message = f'fail("{"a" * 201}", "{"a" * 200}")'
    assert problems_in(tmp_path / "code.rs", message) == [(1, "201 characters, please shorten it")]


def test_only_the_manual_must_use_the_readers_terms(tmp_path: Path) -> None:
    text = "The note of a finished job outlasts the pause after a crash."
    (tmp_path / "page.md").write_text(text)
    (tmp_path / "code.rs").write_text(f"// {text}\n")
    advice = [fault.rpartition(": ")[2] for fault in check(tmp_path / "page.md")]
    assert advice == ["write done marker", "write recovery pause"]
    assert check(tmp_path / "code.rs") == []
