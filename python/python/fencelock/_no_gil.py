"""What free-threaded Python needs.

There, a look into the frame of a running thread may crash the interpreter. So each `with` notes the
facts about its own frame (`_scopes.Origin`).
"""

from __future__ import annotations

import sys
from typing import Final

NO_GIL: Final = "free-threading" in sys.version
"""Whether threads may run Python code at the same time."""
