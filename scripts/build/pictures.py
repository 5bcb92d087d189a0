"""Draws the README's pictures, docs/pictures/*.svg. `--check` only checks that they are current.

Each picture has a light and a dark colour scheme. It also has its own background, so that it stays
readable if the page uses the other scheme.
"""

from __future__ import annotations

import sys
from html import escape
from pathlib import Path

PICTURES = Path(__file__).resolve().parents[2] / "docs/pictures"
WIDTH = 820
INK, QUIET, LINE = "#1f2933", "#5f6c7b", "#cbd2d9"
GREEN, AMBER, RED = "#2f855a", "#b7791f", "#c53030"
CARD, HELD, IDLE = "#ffffff", "#e6f4ec", "#f0f2f5"
DARK = {
    INK: "#e4e7eb",
    QUIET: "#9aa5b1",
    LINE: "#3e4c59",
    GREEN: "#68d391",
    AMBER: "#f6ad55",
    RED: "#fc8181",
    CARD: "#161923",
    HELD: "#1c3a2e",
    IDLE: "#282e40",
}
STYLE = "".join(
    f'[fill="{light}"]{{fill:{dark}}}[stroke="{light}"]{{stroke:{dark}}}'
    for light, dark in DARK.items()
)


class Picture:
    """Builds an SVG file from shapes and texts, added from back to front."""

    def __init__(self, height: int, description: str) -> None:
        self.parts = [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" '
            f'font-family="system-ui, sans-serif" font-size="15" role="img" '
            f'aria-label="{escape(description)}">',
            f"<style>@media (prefers-color-scheme: dark) {{{STYLE}}}</style>",
            f'<rect x="1" y="1" width="{WIDTH - 2}" height="{height - 2}" rx="10" fill="{CARD}" '
            f'stroke="{LINE}"/>',
        ]

    def text(self, x: float, y: float, text: str, color: str = INK, attributes: str = "") -> None:
        self.parts.append(
            f'<text x="{x}" y="{y}" fill="{color}" {attributes}>{escape(text)}</text>'
        )

    def bar(self, x: float, y: float, width: float, text: str, color: str, fill: str) -> None:
        """Draws a labelled bar for a period of time."""
        self.parts.append(
            f'<rect x="{x}" y="{y}" width="{width}" height="30" rx="4" fill="{fill}" '
            f'stroke="{color}"/>'
        )
        self.text(x + width / 2, y + 20, text, color, 'text-anchor="middle"')

    def line(self, x: float, y: float, to_x: float, to_y: float, color: str = LINE) -> None:
        self.parts.append(f'<path d="M{x} {y}L{to_x} {to_y}" stroke="{color}" fill="none"/>')

    def arrow(self, x: float, y: float, to_y: float, color: str) -> None:
        """Draws a vertical arrow for a message."""
        tip = 7 if to_y > y else -7
        self.parts.append(
            f'<path d="M{x} {y}V{to_y - tip}" stroke="{color}" stroke-width="2"/>'
            f'<path d="M{x - 5} {to_y - tip}h10L{x} {to_y}z" fill="{color}"/>'
        )

    def dot(self, x: float, y: float, color: str) -> None:
        self.parts.append(f'<circle cx="{x}" cy="{y}" r="4.5" fill="{color}"/>')

    def to_svg(self) -> str:
        return "\n".join([*self.parts, "</svg>", ""])


def fence() -> str:
    """Draws a holder that pauses past its lease, and the table that rejects its write."""
    picture = Picture(
        262,
        "A holds the lock with token 7 and is frozen. Its lease ends, and B gets the lock with "
        "token 8 and writes. When A wakes up, its write with token 7 is rejected.",
    )
    for y, name in (45, "A"), (105, "B"), (205, "your table"):
        picture.text(22, y, name, attributes='font-weight="600" font-size="14"')
    picture.bar(110, 25, 120, "holds, token 7", GREEN, HELD)
    picture.bar(230, 25, 415, "", QUIET, IDLE)
    picture.text(322, 45, "frozen, and does not know how long", QUIET)
    picture.line(310, 18, 310, 178, AMBER)
    picture.text(316, 76, "A's lease ends", AMBER, 'font-size="13"')
    picture.bar(110, 85, 200, "waits", QUIET, CARD)
    picture.bar(310, 85, 190, "holds, token 8", GREEN, HELD)
    picture.line(110, 200, 790, 200)
    picture.arrow(420, 115, 186, GREEN)
    picture.text(430, 156, "writes with token 8", GREEN)
    picture.text(420, 222, "fence = 8", INK, 'text-anchor="middle" font-family="monospace"')
    picture.arrow(645, 56, 186, RED)
    picture.text(655, 136, "writes with", RED)
    picture.text(655, 156, "token 7, too late", RED)
    picture.text(645, 222, "rejected: 7 < 8", RED, 'text-anchor="middle" font-weight="600"')
    picture.text(790, 248, "time →", QUIET, 'text-anchor="end" font-size="13"')
    return picture.to_svg()


def waiting() -> str:
    """Draws a waiter that polls, beside a waiter that is notified."""
    picture = Picture(
        222,
        "A waiter that polls every 100 ms gets a lock that has been free for a while. "
        "A fencelock is handed to its next holder at the release.",
    )
    freed = 470
    picture.text(22, 35, "somebody holds the lock", QUIET)
    picture.bar(230, 15, freed - 230, "", QUIET, IDLE)
    picture.line(freed, 12, freed, 200, AMBER)
    picture.text(freed + 6, 35, "released", AMBER)
    picture.text(22, 90, "polls every 100 ms", attributes='font-weight="600"')
    for x in range(240, freed, 75):
        picture.dot(x, 85, RED)
    picture.dot(540, 85, GREEN)
    picture.bar(547, 70, 243, "holds", GREEN, HELD)
    picture.text(freed + 6, 90, "free", QUIET, 'font-size="13"')
    picture.text(22, 165, "fencelock: is notified", attributes='font-weight="600"')
    picture.dot(240, 160, QUIET)
    picture.line(240, 160, freed, 160, QUIET)
    picture.text(252, 152, "in the queue", QUIET, 'font-size="13"')
    picture.bar(freed + 4, 145, 790 - freed - 4, "holds", GREEN, HELD)
    picture.text(790, 208, "time →", QUIET, 'text-anchor="end" font-size="13"')
    return picture.to_svg()


def main() -> int:
    stale = []
    for draw in fence, waiting:
        file, drawn = PICTURES / f"{draw.__name__}.svg", draw()
        if "--check" not in sys.argv:
            PICTURES.mkdir(exist_ok=True)
            file.write_text(drawn)
        elif not file.exists() or file.read_text() != drawn:
            stale.append(file.name)
    if stale:
        print(f"stale: {', '.join(stale)}; run python scripts/build/pictures.py")
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
