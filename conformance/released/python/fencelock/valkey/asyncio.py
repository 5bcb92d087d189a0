from valkey.asyncio.lock import Lock as _Theirs
from fencelock._drop_in.awaiting import Awaiting
__all__ = ['Lock']

class Lock(Awaiting, _Theirs):
    _library = 'valkey'
