"""An asyncio worker that finishes its work at SIGTERM."""

import asyncio
import signal

import fencelock.aio


async def main() -> None:
    async with fencelock.aio.connect() as client:
        stopping = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)

        async def close() -> None:
            await stopping.wait()
            await client.close(grace=20)

        closing = asyncio.create_task(close())
        try:
            while True:
                async with client.lock("send-invoices") as lease:
                    print("begun with fencing token", lease.fence, flush=True)
                    await asyncio.sleep(0.5)  # your work
                    print("finished", flush=True)
        except fencelock.ClosedError:
            await closing
            print("told to stop", flush=True)


asyncio.run(main())
