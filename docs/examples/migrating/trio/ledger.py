"""A ledger in a file. Tasks book one after the other."""

import trio

lock = trio.Lock()


async def book(ledger: trio.Path, amount: int) -> None:
    async with lock:
        balance = int(await ledger.read_text())
        await ledger.write_text(str(balance + amount))
