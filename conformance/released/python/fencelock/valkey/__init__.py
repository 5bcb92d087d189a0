from valkey.lock import Lock as _Theirs
from fencelock._drop_in.blocking import Blocking
from fencelock.valkey import asyncio as asyncio
__all__ = ['Lock']

class Lock(Blocking, _Theirs):
    _library = 'valkey'
