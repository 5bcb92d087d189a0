"""Attaches the hooks of Django and SQLAlchemy once the program looks up a name of our own API.

A framework that is imported later gets its hooks at that import. A program that uses only drop-ins
gets none. The hooks report transactions to `_transactions`, which imports no framework. Attaching
them at the first acquire would be too late: they would miss who has created a session.
"""

import importlib
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

from fencelock._process import _events

if TYPE_CHECKING:
    # PyInstaller packs only the modules that an import statement names. These name the others.
    from . import _anyio, _django, _django_requests, _django_sqlite, _sqlalchemy_orm  # noqa: F401

_HOOKS: Final = {
    "_django": {"django.db.backends.base.base"},
    "_django_requests": {"django.core.signals"},
    "_django_sqlite": {"django.db.backends.sqlite3.base"},
    "_sqlalchemy": {"sqlalchemy"},
    "_sqlalchemy_orm": {"sqlalchemy.orm"},
    "_anyio": {"anyio.to_thread", "sqlalchemy"},
    "_executors": {"concurrent.futures.thread", "sqlalchemy"},
}
"""Each module of this package that installs hooks, with the modules that must be imported first."""

_WATCHED: Final = frozenset[str]().union(*_HOOKS.values())

_imported: set[str] = set()

_is_attached = False


def _install_hooks(framework: str) -> None:
    try:
        # This waits for another thread that is still importing the framework.
        importlib.import_module(framework)
        _imported.add(framework)
        for hooks, needed in _HOOKS.items():
            if framework in needed and needed <= _imported:
                importlib.import_module(f"fencelock._frameworks.{hooks}")
    except Exception as error:
        # An error here would fail the program's own import of the framework.
        _events.logger.warning(
            "the transactions of %s keep no locks, as its hooks can't be installed (%r); use a "
            "supported version, or take each lock around its transaction",
            framework,
            error,
        )


class _HookingLoader:
    """Runs a framework's own loader, and then installs the hooks."""

    def __init__(self, loader: Any) -> None:  # noqa: ANN401
        self._loader = loader

    def __getattr__(self, name: str) -> object:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        if module.__spec__ is not None:
            module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        _install_hooks(module.__name__)


class _ImportWatcher:
    """A finder for `sys.meta_path`. It leaves the search itself to the finders behind it."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in _WATCHED:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            # This finder is listed twice if two threads have attached at once.
            can_find = finder is not self and hasattr(finder, "find_spec")
            if can_find and (spec := finder.find_spec(name, path, target)):
                if hasattr(spec.loader, "exec_module"):
                    spec.loader = _HookingLoader(spec.loader)  # type: ignore[assignment]
                return spec
        return None


_watcher: Final = _ImportWatcher()


def attach() -> None:
    """Installs the hooks of the imported frameworks now, and of the others at their import.

    If several threads call this at once, each returns after all hooks are installed, as it waits
    for the imports of their modules.
    """
    global _is_attached
    if _is_attached:
        return
    if _watcher not in sys.meta_path:
        sys.meta_path.insert(0, _watcher)
    for framework in sorted(_WATCHED):
        if sys.modules.get(framework) is not None:
            _install_hooks(framework)
    _is_attached = True
