"""Checks that the core's layers depend only downwards, and that the lower ones do no I/O."""

import re
import sys
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2] / "core" / "src"
# From top to bottom. The public API and its internal part are above all layers.
API = ["api", "internal"]
HOSTS = ["native", "embedded", "process", "portable"]
LAYERS = [*HOSTS, "client", "decisions", "protocol", "base"]
# Only the client joins the machine and a protocol.
MACHINE = re.compile(r"\b(?:Machine|ReplyTo|machine::\w+)\b")
IO = re.compile(r"\b(?:Moment::now|std::(?:fs|thread)|net::\w*Stream|tokio::(?:net|time|spawn))\b")
# The native side must not depend on a specific backend, except where it reads the URL.
BACKENDS = re.compile(
    r"\bprotocol::(?:\{[^;]*?\b)?(?:redis|postgres|zookeeper|kubernetes|memory)\b"
)
# Flow control gets descriptions and returns decisions. It uses nothing of the client but the
# helpers for its invariants. The pattern does not match the visibility `pub(in crate::client)`.
CLIENT = re.compile(r"\bClient\b|\bsuper::super\b|\bcrate::client::(?!invariants\b)")


def upward_use_pattern(layer: str) -> re.Pattern[str]:
    """Returns a pattern that finds uses of higher layers, also inside a grouped `use`."""
    reexported = ["blocking", "completion", "fenced", "measurements", "model"]
    above = "|".join(API + reexported + LAYERS[: LAYERS.index(layer)])
    return re.compile(rf"\bcrate::(?:\{{[^;]*?\b)?(?:{above})\b(?:::|;|,|\}})")


def forbidden_patterns(layer: str, path: Path) -> list[re.Pattern[str]]:
    if layer in API:
        return [MACHINE]
    patterns = [upward_use_pattern(layer)]
    if layer in HOSTS:
        patterns.append(MACHINE)
    if path.is_relative_to(SOURCE / "client" / "flow"):
        patterns += [MACHINE, CLIENT]
    if path.is_relative_to(SOURCE / "client" / "ordering"):
        patterns.append(MACHINE)
    if layer == "native" and path.name != "target.rs":
        patterns.append(BACKENDS)
    if layer in ("portable", "client", "decisions", "protocol"):
        patterns.append(IO)
    return patterns


def main() -> int:
    found = [
        f"{path.relative_to(SOURCE)}:{text[: use.start()].count(chr(10)) + 1}: {use[0]}"
        for layer in API + LAYERS
        for path in sorted((SOURCE / layer).rglob("*.rs"))
        # Tests may use the public API.
        if not path.name.endswith("tests.rs")
        for text in [re.split(r"#\[cfg\(test\)\]\n(?:#.*\n)*mod tests \{", path.read_text())[0]]
        for pattern in forbidden_patterns(layer, path)
        for use in pattern.finditer(text)
    ]
    print(*found, sep="\n", end="\n" if found else "")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
