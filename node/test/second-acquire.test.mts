// A function holds a DistributedLock, and acquires it a second time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { AcquireTimeoutError, DistributedLock, LockLostError, NotHeldError, setLog } from "fencelock";
import { client, eventually, serve } from "./server.mjs";

serve();
setLog(() => undefined);

const TTL = 1000;
const isFree = async (name: string) => (await client.inspect(name)).holders.length === 0;

async function acquireAndRelease(lock: DistributedLock): Promise<void> {
    try {
        await lock.acquire();
    } finally {
        await lock.release();
    }
}

test("the first lease ends after a refused release, and its holder is notified", async () => {
    const lock = new DistributedLock("stranded", { client, ttl: TTL, timeout: 20 });
    await lock.acquire();
    const { lease } = lock;
    assert.ok(lease);
    const { signal } = lease;
    await assert.rejects(acquireAndRelease(lock), NotHeldError);
    await eventually(() => isFree(lock.name), "the first lease's end");
    assert.ok(signal.reason instanceof LockLostError, "[broken promise] the holder was not notified");
    assert.throws(() => lease.check(), LockLostError);
    await assert.rejects(lease.release(), LockLostError);
});

test("a holder that only catches the failure keeps its lease", async () => {
    const lock = new DistributedLock("caught", { client, ttl: TTL, timeout: 20 });
    await lock.acquire();
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    await pause(2 * TTL);
    assert.equal(await lock.release(), true);
});

for (const isFirstUse of [true, false]) {
    test(`a parallel function's failure does not end the holder's lease, in ${isFirstUse ? "the first" : "a later"} use`, async () => {
        const lock = new DistributedLock(`shared:${isFirstUse}`, { client, ttl: TTL, timeout: 20 });
        if (!isFirstUse) {
            await acquireAndRelease(lock);
        }
        const holder = (async () => {
            await lock.acquire();
            await pause(2 * TTL);
            return lock.release();
        })();
        await eventually(async () => !(await isFree(lock.name)), "the holder");
        await assert.rejects(acquireAndRelease(lock), NotHeldError);
        assert.equal(await holder, true);
    });
}
