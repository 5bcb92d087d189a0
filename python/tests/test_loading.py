"""The package loads in a packed program, and under a limit on the address space."""

import shutil
import subprocess
import sys
from modulefinder import ModuleFinder
from pathlib import Path

import fencelock


def test_a_packer_finds_the_modules_that_are_loaded_late(tmp_path: Path) -> None:
    """PyInstaller, like `ModuleFinder`, follows only import statements."""
    package = Path(fencelock.__file__).parent
    shutil.copytree(package, tmp_path / "fencelock", ignore=shutil.ignore_patterns("_native*"))
    finder = ModuleFinder([str(tmp_path)])
    finder.import_hook("fencelock")
    private = {f"fencelock.{file.parent.name}.{file.stem}" for file in package.glob("_*/_[!_]*.py")}
    assert private
    assert private - finder.modules.keys() == set()


if sys.platform == "linux":

    def test_the_import_reserves_little_address_space() -> None:
        code = (
            "import mmap, pathlib\n"
            "pages = lambda: int(pathlib.Path('/proc/self/statm').read_text().split()[0])\n"
            "before = pages()\n"
            "import fencelock\n"
            "print((pages() - before) * mmap.PAGESIZE >> 20)"
        )
        assert int(subprocess.check_output([sys.executable, "-c", code])) < 256
