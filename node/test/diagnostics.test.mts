// Tests what fencelock publishes on Node's diagnostics channels.

import assert from "node:assert/strict";
import { type ChannelListener, subscribe, unsubscribe } from "node:diagnostics_channel";
import { type TestContext, test } from "node:test";
import { type AcquireMessage, type LossMessage, measurements, setLog } from "fencelock";
import { client, eventually, memory, serve, server } from "./server.mjs";

serve();
setLog(() => undefined);

function listen<T>(t: TestContext, name: string, listener: (message: T) => void): () => void {
    subscribe(name, listener as ChannelListener);
    const end = () => void unsubscribe(name, listener as ChannelListener);
    t.after(end);
    return end;
}

test("an acquire publishes the events of a tracing channel", async (t) => {
    const events: string[] = [];
    for (const event of ["start", "end", "error", "asyncStart", "asyncEnd"]) {
        listen<AcquireMessage>(t, `tracing:fencelock:acquire:${event}`, () => events.push(event));
    }
    const lease = await client.lock("a").acquire();
    assert.deepEqual(events.splice(0), ["start", "end", "asyncStart", "asyncEnd"]);
    await assert.rejects(client.lock("a").acquire({ timeout: 0 }));
    assert.deepEqual(events, ["start", "end", "error", "asyncStart", "asyncEnd"]);
    await lease.release();
});

test("the asyncEnd event carries the outcome of an acquire", async (t) => {
    const ended: AcquireMessage[] = [];
    listen<AcquireMessage>(t, "tracing:fencelock:acquire:asyncEnd", (message) => ended.push(message));
    const lock = memory.lock("b", { group: "orders" });
    const lease = await lock.acquire();
    await lock.tryAcquire();
    const error = await lock.acquire({ timeout: 5 }).catch((thrown) => thrown);
    await lease.release();
    assert.deepEqual(ended, [
        { lock, group: "orders", outcome: "acquired", result: lease },
        { lock, group: "orders", outcome: "busy", result: null },
        { lock, group: "orders", outcome: "acquire_timeout", error },
    ]);
});

test("each loss is published once, however it is noticed", async (t) => {
    const lost: string[] = [];
    listen<LossMessage>(t, "fencelock:loss", ({ lease, error }) => lost.push(`${lease.name} ${error.reason}`));
    await client.lock("kept").using(() => undefined);
    const unwatched = await client.lock("unwatched").acquire();
    await client.forceRelease("unwatched");
    await eventually(() => lost.length > 0, "the message");
    await assert.rejects(unwatched.release());
    // The loop is blocked, so the end of the scope is the first to notice.
    const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250);
    await assert.rejects(client.lock("blocked", { ttl: 200, renew: false }).using(block));
    // Only the response to the release reveals this loss.
    const deleted = await client.lock("deleted", { ttl: 600_000 }).acquire();
    await server.command("DEL deleted");
    await assert.rejects(deleted.release());
    await client.inspect("deleted");
    assert.deepEqual(lost, ["unwatched refused", "blocked expired", "deleted refused"]);
});

test("measurements are published from the next acquire on, until the last subscriber leaves", async (t) => {
    const received: measurements.Series[] = [];
    const listeners = process.listenerCount("exit");
    const end = listen<measurements.Series[]>(t, "fencelock:measurements", (series) => received.push(...series));
    await client.lock("c").using(() => undefined);
    measurements.flush();
    assert.deepEqual(received.find(({ name }) => name === "fencelock.acquires")?.values, [1]);
    assert.equal(process.listenerCount("exit"), listeners + 1);
    end();
    measurements.flush();
    assert.equal(process.listenerCount("exit"), listeners);
});
