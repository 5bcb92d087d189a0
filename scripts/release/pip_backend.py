"""The build backend of the repository's top folder: maturin's, in python/."""

import importlib
import os
from pathlib import Path

os.chdir(Path(__file__).resolve().parents[2] / "python")


def __getattr__(name: str) -> object:
    return getattr(importlib.import_module("maturin"), name)
