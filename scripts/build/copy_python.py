"""Installs the Python package into this interpreter, with a native module that cargo has built.

    copy_python.py LIBRARY

pip would compile the core once more, as maturin chooses other features.
"""

import shutil
import sys
import sysconfig
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SITE = Path(sysconfig.get_path("platlib"))


def main(library: str) -> None:
    """Replaces the installed package, and records its files so that pip can replace it in turn."""
    project = tomllib.loads((ROOT / "python/pyproject.toml").read_text())["project"]
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    for old in SITE.glob("*fencelock*"):
        if old.is_dir():
            shutil.rmtree(old)
        else:
            old.unlink()
    built = shutil.ignore_patterns("*.so", "__pycache__")
    shutil.copytree(ROOT / "python/python", SITE, ignore=built, dirs_exist_ok=True)
    shutil.copy(library, SITE / "fencelock/_native.abi3.so")

    info = SITE / f"fencelock-{version}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: fencelock\nVersion: {version}\n")
    with (info / "entry_points.txt").open("w") as file:
        for group, entries in project["entry-points"].items():
            file.write(f"[{group}]\n")
            file.writelines(f"{name} = {target}\n" for name, target in entries.items())
    with (info / "RECORD").open("w") as file:
        installed = (path for path in SITE.glob("*fencelock*/**/*") if path.is_file())
        file.writelines(f"{path.relative_to(SITE)},,\n" for path in installed)


if __name__ == "__main__":
    main(sys.argv[1])
