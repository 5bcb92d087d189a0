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

for (const works of [false, true]) {
    test(`the first lease ends after a refused release, ${works ? "with" : "without"} work between the acquires`, async () => {
        const lock = new DistributedLock(`stranded:${works}`, { client, ttl: TTL, timeout: 20 });
        await lock.acquire();
        const { lease } = lock;
        assert.ok(lease);
        const { signal } = lease;
        if (works) {
            await pause(1);
        }
        await assert.rejects(acquireAndRelease(lock), NotHeldError);
        await eventually(() => isFree(lock.name), "the first lease's end");
        assert.ok(signal.reason instanceof LockLostError, "[broken promise] the holder was not notified");
        assert.throws(() => lease.check(), LockLostError);
        await assert.rejects(lease.release(), LockLostError);
    });
}

test("a holder that only catches the failure keeps its lease", async () => {
    const lock = new DistributedLock("caught", { client, ttl: TTL, timeout: 20 });
    await lock.acquire();
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    await pause(2 * TTL);
    assert.equal(await lock.release(), true);
});

test("on a shared object, a parallel function's failure does not end the holder's lease", async () => {
    const lock = new DistributedLock("shared", { client, ttl: TTL, timeout: 20 });
    await acquireAndRelease(lock);
    const holder = (async () => {
        await lock.acquire();
        await pause(2 * TTL);
        return lock.release();
    })();
    await eventually(async () => !(await isFree(lock.name)), "the holder");
    await assert.rejects(acquireAndRelease(lock), NotHeldError);
    assert.equal(await holder, true);
});
