// Tests a function that holds a DistributedLock and acquires it a second time.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { AcquireTimeoutError, DistributedLock, LockLostError, NotHeldError, setLog } from "fencelock";
import { eventually, memory, RENEWED_TTL, serve } from "./server.mjs";

serve();
setLog(() => undefined);

/** Waits for longer than a lease lasts that a refused release has wrongly left to expire. */
const outlastLease = () => pause(RENEWED_TTL + 100);
const isFree = async (name: string) => (await memory.inspect(name)).holders.length === 0;

async function acquireAndRelease(lock: DistributedLock): Promise<void> {
    try {
        await lock.acquire();
    } finally {
        await lock.release();
    }
}

test("the first lease ends after a refused release, and its holder is notified", async () => {
    const lock = new DistributedLock("stranded", { client: memory, ttl: RENEWED_TTL, timeout: 30 });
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
    const lock = new DistributedLock("caught", { client: memory, ttl: RENEWED_TTL, timeout: 30 });
    await lock.acquire();
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    await outlastLease();
    assert.equal(await lock.release(), true);
});

for (const isFirstUse of [true, false]) {
    test(`a parallel function's failure does not end the holder's lease, in ${isFirstUse ? "the first" : "a later"} use`, async () => {
        const lock = new DistributedLock(`shared:${isFirstUse}`, { client: memory, ttl: RENEWED_TTL, timeout: 30 });
        if (!isFirstUse) {
            await acquireAndRelease(lock);
        }
        const letGo = new EventEmitter();
        const holder = (async () => {
            await lock.acquire();
            await once(letGo, "now");
            return lock.release();
        })();
        await eventually(() => letGo.listenerCount("now") === 1, "the holder");
        await assert.rejects(acquireAndRelease(lock), NotHeldError);
        await outlastLease();
        letGo.emit("now");
        assert.equal(await holder, true);
    });
}

for (const count of [2, 3]) {
    test(`after ${count} calls at once, the last of ${count} releases frees the lease`, async () => {
        const lock = new DistributedLock(`at once:${count}`, {
            client: memory,
            timeout: 30,
        });
        // The second round begins with the steps of the first.
        for (const _ of ["first", "second"]) {
            const [, ...failed] = await Promise.allSettled(Array.from({ length: count }, () => lock.acquire()));
            for (const { status } of failed) {
                assert.equal(status, "rejected");
                await assert.rejects(lock.release(), {
                    name: "NotHeldError",
                    message: /call release\(\) again/,
                });
            }
            assert.equal(await isFree(lock.name), false);
            assert.equal(await lock.release(), true);
            assert.ok(await isFree(lock.name));
            await assert.rejects(lock.release(), NotHeldError);
        }
    });
}

test("a job with two failed calls and two releases leaves the lease to its holder", async () => {
    const lock = new DistributedLock("twice", { client: memory, timeout: 30 });
    const letGo = new EventEmitter();
    const holder = (async () => {
        await lock.acquire();
        await once(letGo, "now");
        return lock.release();
    })();
    await eventually(() => letGo.listenerCount("now") === 1, "the holder");
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    await assert.rejects(lock.release(), NotHeldError);
    await assert.rejects(lock.release(), NotHeldError, "[broken promise] it has released the holder's lease");
    letGo.emit("now");
    assert.equal(await holder, true);
});

for (const pauses of [false, true]) {
    test(`a job that retries at once and releases ${pauses ? "later" : "at once"} leaves the lease to its holder`, async () => {
        const lock = new DistributedLock(`retries:${pauses}`, { client: memory, ttl: RENEWED_TTL, timeout: 30 });
        const letGo = new EventEmitter();
        const holder = (async () => {
            await lock.acquire();
            await once(letGo, "now");
            return lock.release();
        })();
        await eventually(() => letGo.listenerCount("now") === 1, "the holder");
        for (const _ of ["first", "second"]) {
            try {
                await lock.acquire();
            } catch (error) {
                assert.ok(error instanceof AcquireTimeoutError);
            }
        }
        if (pauses) {
            await pause(1);
        }
        await assert.rejects(lock.release(), NotHeldError, "[broken promise] it has released the holder's lease");
        await outlastLease();
        letGo.emit("now");
        assert.equal(await holder, true);
    });
}

test("after other work and a second acquire, each acquire pairs with one release", async () => {
    const lock = new DistributedLock("paired", { client: memory, timeout: 30 });
    await lock.acquire();
    await pause(1);
    await assert.rejects(acquireAndRelease(lock), {
        name: "NotHeldError",
        message: /call release\(\) again/,
    });
    assert.ok(lock.lease?.isHeld());
    assert.equal(await lock.release(), true);
    assert.ok(await isFree(lock.name));
});

test("jobs that start together and fail leave the lease to its holder", async () => {
    const lock = new DistributedLock("together", {
        client: memory,
        ttl: RENEWED_TTL,
        timeout: 30,
    });
    let finished = 0;
    const job = async (pauseBeforeRelease: number) => {
        let hasLock = false;
        try {
            hasLock = await lock.acquire();
            await eventually(() => finished === 3, "the end of the other jobs");
            await outlastLease();
            assert.ok(lock.lease?.isHeld(), "[broken promise] the holder has lost its lease");
        } catch (error) {
            assert.ok(error instanceof AcquireTimeoutError, String(error));
            if (pauseBeforeRelease > 0) {
                await pause(pauseBeforeRelease);
            }
        }
        await (hasLock ? lock.release() : assert.rejects(lock.release(), NotHeldError));
        finished += 1;
        return hasLock;
    };
    assert.deepEqual(await Promise.all([0, 0, 20, 0].map(job)), [true, false, false, false]);
});
