from __future__ import annotations
import sys
from typing import Final
NO_GIL: Final = 'free-threading' in sys.version
