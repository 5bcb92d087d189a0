"""The build backend of the repository's top folder: maturin's, in python/."""

import importlib
import os
import shutil
import subprocess
from pathlib import Path

os.chdir(Path(__file__).resolve().parents[2] / "python")


def _is_supported(cargo: str) -> bool:
    version = subprocess.run([cargo, "--version"], capture_output=True, check=False).stdout
    return version.startswith(b"cargo 1.") and int(version.split(b".")[1]) >= 90


# A shell that was opened before rustup ran lacks its folder. Without any Rust, maturin fetches one.
_folder = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo", "bin")
_on_path, _of_rustup = shutil.which("cargo"), shutil.which("cargo", path=_folder)
if not (_on_path and _is_supported(_on_path)):
    if _of_rustup and _is_supported(_of_rustup):
        os.environ["PATH"] = f"{_folder}{os.pathsep}{os.environ['PATH']}"
    elif _on_path:
        raise SystemExit("Rust 1.90 or later is needed: rustup update, or https://rustup.rs")


def __getattr__(name: str) -> object:
    return getattr(importlib.import_module("maturin"), name)
