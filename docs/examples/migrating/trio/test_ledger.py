import tempfile
import unittest

import trio
from ledger import book, lock


class Ledger(unittest.TestCase):
    def setUp(self) -> None:
        self.ledger = trio.Path(self.enterContext(tempfile.TemporaryDirectory()), "ledger")
        trio.run(self.ledger.write_text, "0")

    def test_no_booking_is_lost(self) -> None:
        async def main() -> str:
            async with trio.open_nursery() as tasks:
                for _ in range(50):
                    tasks.start_soon(book, self.ledger, 2)
            return await self.ledger.read_text()

        self.assertEqual(trio.run(main), "100")

    def test_a_booking_can_give_up(self) -> None:
        async def impatient() -> None:
            with trio.move_on_after(0.1):
                await book(self.ledger, 1)

        async def main() -> str:
            async with lock, trio.open_nursery() as tasks:
                tasks.start_soon(impatient)
            await book(self.ledger, 2)
            return await self.ledger.read_text()

        self.assertEqual(trio.run(main), "2")
