from __future__ import annotations
from typing import Final
from fencelock._arguments._warnings import warn_once
_PREFIXES: Final = {'prefix', 'keyprefix'}
_OTHERS: Final = {'addr', 'announced', 'dangeracceptinvalidcerts', 'database', 'fenceretention', 'recoverypause', 'master', 'minreplicas', 'passwordfile', 'sentinelpasswordfile', 'tlsca', 'tlscert', 'tlskey', 'tlsminversion', 'tlsservername', 'virtualhost'}

def _find(client: object, wanted: set[str]) -> list[str]:
    ...

def warn_of_parameters(client: object, *, has_prefix: bool=False) -> None:
    ...
