"""Detects free-threaded Python.

Without the GIL, reading the frame of another running thread may crash the interpreter. So each
`with` records what is needed from its own frame (`_entries.FrameInfo`).
"""

import sys
from typing import Final

NO_GIL: Final = "free-threading" in sys.version
"""Whether threads may run Python code at the same time."""
