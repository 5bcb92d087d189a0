// Tests that an acquire continues to wait if its lease has ended before its caller runs again.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type AcquireOptions, connect, type Lease, setLog } from "fencelock";
import { client, eventually, HANG_LIMIT, runBlocking, serve, server } from "./server.mjs";

const FIXED = { ttl: 500, renew: false };

serve();
setLog(() => undefined);

/**
 * Begins a wait for a lock, which is granted and expires while the event loop is blocked. The next waiter then holds the lock.
 *
 * @returns The wait, and the lease of that next waiter.
 */
async function lapse<T>(name: string, wait: () => Promise<T>): Promise<[Promise<T>, Promise<Lease>]> {
    const waiters = (count: number) =>
        eventually(async () => (await client.inspect(name)).waiters === count, "the wait");
    await server.command(`SET ${name} other`);
    const waiting = wait();
    await waiters(1);
    const next = client.lock(name).acquire();
    await waiters(2);
    // The event loop is blocked until the key has the next waiter's long TTL.
    const program = `const socket = (await import("node:net")).connect(${server.port}, "127.0.0.1");
        const ask = () => socket.write("PTTL ${name}\\r\\n");
        socket.on("data", (reply) => (Number(String(reply).slice(1)) > ${FIXED.ttl} ? socket.destroy() : setTimeout(ask, 20)));
        socket.write("PEXPIRE ${name} 200\\r\\n");`;
    runBlocking(server.url, program);
    return [waiting, next];
}

const kinds: Record<string, (name: string, options: AcquireOptions) => Promise<Lease[]>> = {
    "one lock": async (name, options) => [await client.lock(name, FIXED).acquire(options)],
    "several locks": (name, options) =>
        client.lockAll([client.lock(name, FIXED), client.lock(`${name}-2`, FIXED)]).acquire(options),
    async "locks of two clients"(name, options) {
        await using other = await connect(server.url);
        const leases = await client.lockAll([other.lock(`${name}-2`), client.lock(name, FIXED)]).acquire(options);
        return leases.slice(1);
    },
};

for (const [kind, acquire] of Object.entries(kinds)) {
    test(`an acquire of ${kind} does not return a lease that has lapsed`, async () => {
        const name = kind.replaceAll(" ", "-");
        const [waiting, next] = await lapse(name, () => acquire(name, { timeout: HANG_LIMIT }));
        const fence = next.then((lease) => lease.release().then(() => lease.fence));
        const [lease] = await waiting;
        assert.ok((lease as Lease).fence > (await fence), "[broken promise] the lease is older than the next holder's");
    });
}

test("a signal ends an acquire that was resumed", async () => {
    const controller = new AbortController();
    const [waiting, next] = await lapse("aborted", () =>
        client.lock("aborted", FIXED).acquire({ signal: controller.signal }),
    );
    const rejected = assert.rejects(waiting, { name: "AbortError" });
    const lease = await next;
    await Promise.race([rejected, eventually(async () => (await client.inspect("aborted")).waiters === 1, "the wait")]);
    controller.abort();
    await rejected;
    await eventually(async () => (await client.inspect("aborted")).waiters === 0, "the end of the wait");
    await lease.release();
});

test("a try does not meet a grant that was cancelled before the event loop read it", async () => {
    await using own = await connect(server.url);
    const [lock, controller] = [own.lock("unread"), new AbortController()];
    await server.command("SET unread other");
    const waiting = assert.rejects(lock.acquire({ signal: controller.signal }));
    await eventually(async () => (await own.inspect("unread")).waiters === 1, "the wait");
    // The event loop is blocked until the waiter has the key.
    const program = `const socket = (await import("node:net")).connect(${server.port}, "127.0.0.1");
        const ask = () => socket.write("GET unread\\r\\n");
        socket.on("data", (reply) => (String(reply).includes("fl1-") ? socket.destroy() : setTimeout(ask, 20)));
        socket.write("DEL unread\\r\\n");`;
    runBlocking(server.url, program);
    controller.abort();
    await using lease = await lock.tryAcquire();
    assert.notEqual(lease, null);
    await waiting;
});

test("a signal ends the wait of a periodic job for a recovery pause", async () => {
    await using own = await connect(`${server.url}?recovery_pause=10m`);
    const [controller, reason] = [new AbortController(), new Error("stop")];
    const job = own.every("paused", 60_000, { signal: controller.signal }, () => assert.fail("it ran"));
    // The job's lookup precedes this one.
    await own.inspect("paused");
    controller.abort(reason);
    await assert.rejects(job, reason);
});
