"""`top` and `ls --watch`, in a terminal and on a real Redis."""

import json
import os
import signal
import subprocess
import termios
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from screen import Screen, width
from shell import PROGRAM, Terminal, eventually, fencelock, is_alive, state, tree
from socket_servers import Redis

Start = Callable[..., subprocess.Popen[str]]
DOWN, ENTER, ESCAPE = "\x1b[B", "\r", "\x1b"


class Server(Redis):
    """A Redis with a password, and its clients."""

    def __init__(self, workdir: Path, start: Start) -> None:
        super().__init__(workdir / "redis.sock")
        self.start = start
        self.begin()

    def join(self, name: str, label: str) -> subprocess.Popen[str]:
        """Starts a client, and waits until it holds the lock or is in the queue."""
        process = self.start("run", name, "--label", label, "--", "sleep", "600")
        eventually(lambda: label in clients(name), f"{label} has come")
        return process


def clients(name: str) -> list[str]:
    """Returns the labels of the holders, followed by those of the waiters."""
    lock = json.loads(fencelock("show", name, "--json").stdout)
    return [client["label"] for client in lock["holders"] + lock["queue"]]


@pytest.fixture
def server(workdir: Path, start: Start, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    server = Server(workdir, start)
    monkeypatch.setenv("FENCELOCK_URL", server.url)
    yield server
    server.end()


@pytest.fixture
def screen(server: Server, terminal: Terminal) -> Screen:
    return Screen(terminal)


def top(screen: Screen, words: str = "top --interval 100ms") -> int:
    """Starts `top`, waits for its first listing, and returns its pid."""
    screen.type(f"{PROGRAM} {words}; echo code $?\n")
    screen.shows("seen just now")
    return tree(screen.terminal.pid)[1]


def test_the_busiest_lock_is_first_and_keys_sort_filter_and_show_details(
    server: Server, screen: Screen
) -> None:
    server.join("quiet", "ann")
    for label in ["bob", "cy", "di"]:
        server.join("zoo", label)
    top(screen)
    screen.shows(r"redis\.sock.*\n2 held · 2 wait · longest \d+ m?s")
    screen.shows(r"▼WAIT.*\nzoo +bob +\d+ m?s +2 +\d+ m?s\nquiet +ann +\d+ m?s +0$")
    assert "sesame" not in screen.text()
    screen.type("ss")
    screen.shows(r"▼FOR.*\nquiet.*\nzoo")
    screen.type(f"/CY{ENTER}")
    screen.shows(r'1 with "CY"\n(.*\n)*NAME.*\nzoo.*\n+q quit')
    screen.type(ENTER)
    screen.shows(r"^bob +\d+ m?s +\d+ s +\d{16}\n+WAITER.*\n 1\. cy +\d+ m?s\n 2\. di +\d+ m?s")
    screen.type("?")
    screen.shows("sort by the next column")
    screen.type(" q")
    screen.shows("code 0")


def test_the_selection_follows_its_lock_and_only_yes_frees_it(
    server: Server, screen: Screen
) -> None:
    server.join("a", "ann")
    server.join("b", "bob")
    top(screen)
    screen.type(DOWN)
    screen.selects("a +ann")
    server.join("b", "cy")
    screen.shows(r"^b +bob.*\na +ann")
    screen.selects("a +ann")
    screen.type("f")
    screen.shows(r"by force\? \[y/N\].*\n.* a .*\n.*ann has held the lock for")
    screen.type(ENTER)
    screen.until(lambda: "by force" not in screen.text())
    assert clients("a") == ["ann"]
    screen.type("fy")
    screen.shows("ann has lost the lock")
    screen.selects("a +nobody")
    assert (clients("a"), clients("b")) == ([], ["bob", "cy"])


def test_a_newer_holder_than_the_one_in_the_question_keeps_the_lock(
    server: Server, screen: Screen
) -> None:
    first = server.join("a", "ann")
    server.join("a", "bob")
    top(screen, "top")
    screen.type(f"{DOWN}f")
    screen.shows("ann has held the lock")
    first.terminate()
    screen.shows(r"^a +bob .* 1/\d+$")
    screen.type("y")
    screen.shows("not released: the lock has changed hands, to bob")
    assert clients("a") == ["bob"]


def test_release_checks_the_holder_again_after_its_prompt(server: Server, screen: Screen) -> None:
    first = server.join("a", "ann")
    server.join("a", "bob")
    screen.type(f"{PROGRAM} release a; echo code $?\n")
    screen.shows(r"ann has held the lock.*\n?.*N\]")
    first.terminate()
    eventually(lambda: clients("a") == ["bob"], "bob has the lock")
    screen.type("y\n")
    screen.shows("changed hands, to bob\ncode 1")
    assert clients("a") == ["bob"]


def test_top_survives_an_outage_and_shows_the_age_of_its_data(
    server: Server, screen: Screen
) -> None:
    holder = server.join("a", "ann")
    top(screen)
    server.end()
    holder.kill()
    screen.shows(r"no answer; seen \d+ s ago(.*\n)*a +ann")
    screen.type(f"{DOWN}fy")
    screen.shows("^not released: ")
    server.begin()
    server.join("b", "bob")
    screen.shows(r"(?<!;) seen just now(.*\n)*b +bob")


def test_odd_names_stay_text_in_their_columns_after_a_resize(
    server: Server, screen: Screen
) -> None:
    server.join("a\x1b[2J\n", "ann\x07")
    server.join("錠前" * 40 + "7", "注文" * 20)
    top(screen)
    screen.shows(r"^a\\u\{1b\}\[2J\\n +ann\\u\{7\} .* 0\n錠前.*….*前7 +注文.*….* 0$")
    assert len({width(line) for line in screen.text().splitlines() if line.endswith(" 0")}) == 1
    screen.resize(6, 24)
    screen.shows(r"^NAME +▼WAIT$")
    screen.type(DOWN * 2)
    screen.selects(r"錠前.*….*7 +0$")
    screen.type("q")
    screen.shows("code 0")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT])
def test_a_signal_leaves_the_terminal_as_it_was(terminal: Terminal, number: int) -> None:
    screen = Screen(terminal)
    # Unlike bash, this shell does not restore the terminal's settings.
    screen.type(f"exec sh -c '{PROGRAM} top; echo code $?; read line'\n")
    screen.shows("no lock is held")
    assert not termios.tcgetattr(terminal.terminal)[3] & termios.ECHO
    os.kill(tree(terminal.pid)[1], number)
    screen.shows(f"code {128 + number}")
    assert termios.tcgetattr(terminal.terminal)[3] & termios.ECHO
    assert (screen.is_alternate, screen.has_cursor) == (False, True)


def test_ctrl_z_gives_the_terminal_back_until_fg(screen: Screen) -> None:
    pid = top(screen)
    screen.type("\x1a")
    screen.until(lambda: not screen.is_alternate and state(pid) == "T")
    screen.type("fg\n")
    screen.shows("no lock is held")
    screen.type("\x03")
    screen.until(lambda: not is_alive(pid))


def test_ls_watch_is_the_same_view_by_name_and_within_its_limit(
    server: Server, screen: Screen
) -> None:
    for name, label in [("a", "ann"), ("b", "bob"), ("b", "cy"), ("c", "di")]:
        server.join(name, label)
    top(screen, "ls --watch --limit 2")
    screen.shows(r"only the first 2(.*\n)*▼NAME.*\na +ann.*\nb +bob.*\n+q quit")
    screen.type(ESCAPE)
    screen.shows("code 0")


@pytest.mark.parametrize(
    ("words", "cause"), [("top", "no terminal"), ("top --interval 0", "100ms to 1h")]
)
def test_usage_errors_are_reported(words: str, cause: str) -> None:
    done = fencelock(*words.split())
    assert (done.returncode, done.stdout, cause in done.stderr) == (64, "", True)


@pytest.mark.parametrize("words", ["top --interval 100ms", "ls --watch"])
def test_a_warning_waits_until_the_view_has_ended(
    server: Server, screen: Screen, words: str
) -> None:
    top(screen, f"{words} --url $FENCELOCK_URL'?recovery_pause=1h'")
    # After a restart, the client warns of the recovery pause.
    server.end()
    server.begin()
    # This client's URL lacks that pause. Its lock shows that the view is connected.
    server.join("a", "ann")
    screen.shows("^a +ann")
    assert "WARN" not in screen.text()
    screen.type("q")
    screen.shows(r"WARN.*recovery pause begins(.*\n)+.*code 0")
