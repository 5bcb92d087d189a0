"""The build backend of the repository's top folder: maturin's, in python/."""

import importlib
import os
import re
import shutil
import subprocess
from pathlib import Path

_ROOT = Path(__file__).resolve().parents[2]
_MANIFEST = (_ROOT / "Cargo.toml").read_text(encoding="utf-8")
_OLDEST_MINOR = int(re.findall(r'(?m)^rust-version = "1\.(\d+)', _MANIFEST)[0])

os.chdir(_ROOT / "python")


def _is_supported(cargo: str) -> bool:
    version = subprocess.run([cargo, "--version"], capture_output=True, check=False).stdout
    return version.startswith(b"cargo 1.") and int(version.split(b".")[1]) >= _OLDEST_MINOR


# A shell that was opened before rustup ran lacks its folder. Without any Rust, maturin fetches one.
_folder = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo", "bin")
_on_path, _of_rustup = shutil.which("cargo"), shutil.which("cargo", path=_folder)
if not (_on_path and _is_supported(_on_path)):
    if _of_rustup and _is_supported(_of_rustup):
        os.environ["PATH"] = f"{_folder}{os.pathsep}{os.environ['PATH']}"
    elif _on_path:
        raise SystemExit(
            f"Rust 1.{_OLDEST_MINOR} or later is needed: rustup update, or https://rustup.rs"
        )


def __getattr__(name: str) -> object:
    return getattr(importlib.import_module("maturin"), name)
