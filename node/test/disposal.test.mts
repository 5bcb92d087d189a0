// Tests `await using` and `AsyncDisposableStack` with leases, clients and a `DistributedLock`.

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, DistributedLock, LockLostError, WouldDeadlockError } from "fencelock";
import { aborted, client, LONG_TTL, serve, server } from "./server.mjs";

serve();
const lock = (name: string) => client.lock(name, { ttl: LONG_TTL });
const holders = async (name: string) => (await client.inspect(name)).holders.length;

test("await using and AsyncDisposableStack end leases and clients", async () => {
    {
        await using _ = await lock("a").acquire();
        await using taken = await lock("a").tryAcquire();
        await using stack = new AsyncDisposableStack();
        await stack
            .use(await connect(server.url))
            .lock("b", { ttl: LONG_TTL })
            .acquire();
        assert.deepEqual([taken, await holders("a"), await holders("b")], [null, 1, 1]);
    }
    assert.deepEqual(await Array.fromAsync(["a", "b"], holders), [0, 0]);
});

test("a loss and the block's own error both reach the caller", async () => {
    const failure = new Error("the work has failed");
    const error = await Promise.try(async () => {
        await using lease = await lock("c").acquire();
        await client.forceRelease("c");
        await aborted(lease.signal);
        throw failure;
    }).catch((thrown) => thrown);
    assert.ok(error instanceof SuppressedError && error.error instanceof LockLostError && Error.isError(error.error));
    assert.equal(error.suppressed, failure);
});

test("a nested wait is found behind await using", async () => {
    const nested = lock("d").using(async () => {
        await using _ = await lock("d").acquire();
    });
    await assert.rejects(nested, WouldDeadlockError);
});

test("a DistributedLock is released by a deferred callback", async () => {
    {
        await using stack = new AsyncDisposableStack();
        const simple = new DistributedLock("e", { client, ttl: LONG_TTL });
        await simple.acquire();
        stack.defer(async () => {
            await simple.release();
        });
    }
    assert.equal(await holders("e"), 0);
});
