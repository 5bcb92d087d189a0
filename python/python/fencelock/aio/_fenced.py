"""The asynchronous `fenced`, for the asyncio clients of redis-py and valkey-py."""

from typing import Any

from fencelock._api._base import LeaseBase
from fencelock._api._sets import LeasesBase
from fencelock._fenced import SHA1, SOURCE, Command, FencedBase
from fencelock._redis._clients import RedisClient


class Fenced(FencedBase):
    """Runs Redis commands only for the holder of one or more locks. `fenced` returns it."""

    __slots__ = ()

    _is_async = True

    async def run(self, *commands: Command) -> list[Any]:
        """Checks the fencing token and runs the commands, in one atomic script.

        The arguments, replies and errors are those of `fencelock.Fenced.run`. If the call is
        cancelled, all commands may have run, or none.
        """
        call, sender = self._build_call(commands), self._sender
        try:
            return self._read_reply(await sender.send_async("EVALSHA", SHA1, *call))
        except sender.no_script_error:
            pass
        return self._read_reply(await sender.send_async("EVAL", SOURCE, *call))


def fenced(
    client: RedisClient,
    lease: LeaseBase | LeasesBase[Any] | None = None,
    mark: str | bytes | None = None,
    *,
    name: str | None = None,
    fence: int | None = None,
) -> Fenced:
    """Returns an object whose commands Redis runs only for the lock's holder.

    The arguments and errors are those of `fencelock.fenced`, but `client` is a client or a cluster
    client of `redis.asyncio` or `valkey.asyncio`.
    """
    return Fenced(client, lease, name, fence, mark)
