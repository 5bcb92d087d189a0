// Tests that an error's stack shows the calling function, although the engine reports the error long after the call.

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, DistributedLock } from "fencelock";
import { aborted, client, closedPort, LONG_TTL, memory, serve } from "./server.mjs";

serve();

/** Checks that the call rejects with an error whose stack names the awaiting function. */
async function assertStackShowsCaller(called: () => Promise<unknown>): Promise<void> {
    const failed = async function theCaller() {
        await called();
    };
    await assert.rejects(failed(), (error: Error) => {
        assert.match(error.stack ?? "", /at (async )?theCaller .*stack\.test\.mjs/);
        return true;
    });
}

test("the stack of an error of connect shows the caller", async () => {
    const url = `redis://127.0.0.1:${await closedPort()}`;
    await assertStackShowsCaller(() => connect(url));
});

test("the stack of an error of acquire, using or DistributedLock shows the caller", async () => {
    const lease = await memory.lock("a").acquire();
    const lock = memory.lock("a");
    const { signal } = new AbortController();
    await assertStackShowsCaller(() => lock.acquire({ timeout: 5 }));
    await assertStackShowsCaller(() => lock.acquire({ timeout: 5, signal }));
    await assertStackShowsCaller(() => lock.using({ timeout: 5 }, () => undefined));
    await assertStackShowsCaller(() => new DistributedLock("a", { client: memory, timeout: 5 }).acquire());
    await lease.release();
});

test("the stack of a timeout shows the caller if a using() of this thread holds the lock", async () => {
    const lock = memory.lock("held", { ttl: LONG_TTL });
    const letGo = await new Promise<() => void>((held) => lock.using(() => new Promise<void>(held)));
    await assertStackShowsCaller(() => lock.acquire({ timeout: 30 }));
    letGo();
});

test("the stack of an error of a lost or released lease shows the caller", async () => {
    const lock = client.lock("b", { ttl: 60, renew: false });
    await assertStackShowsCaller(() => lock.using(({ signal }) => aborted(signal).then(() => signal.throwIfAborted())));
    const lease = await client.lock("c").acquire();
    await lease.release();
    await assertStackShowsCaller(() => lease.release());
});

test("the stack of an error after close shows the caller", async () => {
    const own = await connect("memory:closed");
    const lock = own.lock("d");
    await own.close();
    await assertStackShowsCaller(() => lock.acquire());
    await assertStackShowsCaller(() => lock.tryAcquire());
});
