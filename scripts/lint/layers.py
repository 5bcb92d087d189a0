"""Checks that the layers of the core and of the Python package depend only downwards.

    layers.py [core] [python]

The core's lower layers must also do no I/O, and Python's modules must form no cycle.
ARCHITECTURE.md describes the layers.
"""

import ast
import re
import sys
from collections.abc import Callable, Container, Iterator
from graphlib import CycleError, TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCE = ROOT / "core" / "src"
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

PACKAGE = ROOT / "python" / "python" / "fencelock"
# The files and folders at the top of the Python package, from the top layer to the bottom one.
PYTHON_LAYERS = [
    "__init__",
    "celery django fastapi filelock measurements otel redis valkey"
    " _distributed _drop_in _exit _frameworks _spans",
    "aio",
    "client lease lock recipes _every _fenced _fenced_file _locked _slow_path",
    "_api",
    "_transactions",
    "_redis",
    "_scopes",
    "_arguments",
    "_process",
    "errors _inspection _native _secrets",
]
PYTHON_DEPTHS = {name: depth for depth, names in enumerate(PYTHON_LAYERS) for name in names.split()}
# Code that reads a frame's variables breaks when they are renamed, so only this module may do so.
FRAME_READER = "fencelock._process._frames"
FRAME_VARIABLES = {"f_locals", "getargvalues", "getcoroutinelocals", "getgeneratorlocals"}
MODULE_LOOKUPS = ("import_module", "__import__", "sys.modules", "sys.modules.get")
# The extension is in the bottom layer. Modules above it register their functions: `hooks.rs`.
EXTENSION = ROOT / "python" / "src"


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


def find_core_errors() -> list[str]:
    return [
        f"{path.relative_to(SOURCE)}:{text[: use.start()].count(chr(10)) + 1}: {use[0]}"
        for layer in API + LAYERS
        for path in sorted((SOURCE / layer).rglob("*.rs"))
        # Tests may use the public API.
        if not path.name.endswith("tests.rs")
        for text in [re.split(r"#\[cfg\(test\)\]\n(?:#.*\n)*mod tests \{", path.read_text())[0]]
        for pattern in forbidden_patterns(layer, path)
        for use in pattern.finditer(text)
    ]


def runtime_nodes(node: ast.AST) -> Iterator[ast.stmt | ast.expr | ast.alias]:
    """Yields the code in a node, also in functions, but not under `if TYPE_CHECKING:`."""
    if isinstance(node, ast.stmt | ast.expr | ast.alias):
        yield node
    children = list(ast.iter_child_nodes(node))
    if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
        children = [*node.orelse]
    for child in children:
        yield from runtime_nodes(child)


def imported_modules(node: ast.AST, parent: str, modules: Container[str]) -> list[str]:
    """Returns those of `modules` that a node imports. A relative import starts at `parent`."""
    if not isinstance(node, ast.Import | ast.ImportFrom):
        found = resolve_name(looked_up_module(node), parent)
        return [found] if found in modules else []
    names = [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        source = resolve_name("." * node.level + (node.module or ""), parent)
        names = [f"{source}.{name}" if f"{source}.{name}" in modules else source for name in names]
    return [name for name in dict.fromkeys(names) if name in modules]


def looked_up_module(node: ast.AST) -> str:
    """Returns the constant name in `import_module("…")` or another lookup of a module, or ""."""
    match node:
        case (
            ast.Call(func=lookup, args=[ast.Constant(value=str(name)), *_])
            | ast.Call(func=lookup, keywords=[ast.keyword("name", ast.Constant(str(name))), *_])
            | ast.Subscript(value=lookup, slice=ast.Constant(value=str(name)))
        ) if ast.unparse(lookup).endswith(MODULE_LOOKUPS):
            return name
    return ""


def module_name(path: Path) -> str:
    return ".".join(path.with_suffix("").parts).removesuffix(".__init__")


def python_depth(module: str) -> int | None:
    """Returns the index of a module's layer in `PYTHON_LAYERS`; None if it has no layer."""
    return PYTHON_DEPTHS.get(f"{module}.__init__".split(".")[1])


def reads_variables(node: ast.AST) -> bool:
    """Whether a node names one of the ways to read the variables of a frame."""
    match node:
        case ast.Attribute(attr=name) | ast.alias(name=name):
            return name in FRAME_VARIABLES
    return False


def find_python_errors(package: Path = PACKAGE) -> list[str]:
    files = sorted([*package.rglob("*.py"), *package.rglob("*.pyi")])
    paths = {module_name(path.relative_to(package.parent)): path for path in files}
    errors = []
    imports: dict[str, list[str]] = {module: [] for module in paths}
    for module, path in paths.items():
        file = path.relative_to(package).as_posix()
        if (depth := python_depth(module)) is None:
            errors.append(f"{file}: is in no layer; add it to PYTHON_LAYERS and ARCHITECTURE.md")
            continue
        if path.suffix == ".pyi":
            # A stub's imports never run.
            continue
        parent = module_name(path.parent.relative_to(package.parent))
        reads_frames = module == FRAME_READER
        for node in runtime_nodes(ast.parse(path.read_bytes())):
            for imported in imported_modules(node, parent, paths):
                imports[module].append(imported)
                if (other := python_depth(imported)) is not None and other < depth:
                    errors.append(f"{file}:{node.lineno}: imports {imported} from above")
            if not reads_frames and reads_variables(node):
                errors.append(f"{file}:{node.lineno}: reads a frame's variables")
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        errors.append(f"a cycle of imports: {' -> '.join(reversed(error.args[1]))}")
    return errors


def find_extension_errors(source: Path = EXTENSION) -> list[str]:
    return [
        f"{path.name}:{number}: the extension imports a module of the package"
        for path in sorted(source.rglob("*.rs"))
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if re.search(r'import\([^"]*"fencelock', line)
    ]


def main() -> int:
    checks: dict[str, Callable[[], list[str]]] = {
        "core": find_core_errors,
        "python": lambda: find_python_errors() + find_extension_errors(),
    }
    found = [error for name in sys.argv[1:] or checks for error in checks[name]()]
    print(*found, sep="\n", end="\n" if found else "")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
