"""The check for descriptions finds each kind of public name, and no private one."""

from pathlib import Path

from python_names import public_modules, undescribed

PACKAGE = '''"""A shop."""
from os import getcwd
from shop._parts import Cart, LIMIT, helper, pay
__all__ = ["Cart", "LIMIT", "getcwd", "pay"]
'''
PARTS = '''
LIMIT = 1
def pay(): ...
def helper(): ...
class Base:
    """A base.

    Attributes:
        listed: A number.
    """
    def inherited(self): ...
class Cart(Base):
    """A cart."""
    def __init__(self):
        self.listed = self.unlisted = self._private = 0
'''


def test_only_public_names_need_a_description(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    for name, code in {"__init__": PACKAGE, "_parts": PARTS, "extra": "__all__ = []"}.items():
        (tmp_path / f"shop/{name}.py").write_text(code)
    found = {path for module in public_modules(tmp_path) for path in undescribed(module)}
    expected = ["LIMIT", "pay", "Cart.inherited", "Cart.unlisted", "extra"]
    assert found == {f"shop.{name}" for name in expected}
