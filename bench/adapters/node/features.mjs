// fencelock's native module for bench/features.py: `features.mjs FOLDER URL`.

import assert from "node:assert/strict";
import { setTimeout as pause } from "node:timers/promises";
import { Redis } from "ioredis";
import { answer, nothing, now, processorTime, say, url } from "./serve.mjs";

// Without its native module, fencelock would silently fall back to WebAssembly.
process.env.FENCELOCK_MODULE = "native";
const { connect, fenced, FencedFile, LockLostError } = await import("../../../node/dist/index.mjs");
const { MultiSemaphore } = await import("../../../node/dist/drop-ins/redis-semaphore.js");

const HOUR = 3_600_000;
const folder = process.argv[2];
const client = await connect(url);
const other = await connect(url);
const redis = new Redis(url);
/** The leases and sets that the present turn has prepared. */
const held = [];

const number = (name, size) => Array.from({ length: size }, (_, i) => `${name}-${String(i).padStart(4, "0")}`);
const expect = (call, wanted) => async () => assert.equal(await call(), wanted);
const pair = (name, options) => () => client.lock(name, options).using(nothing);
const fencedWrite = (holder, count) => () => fenced(redis, holder).run(...Array(count).fill(["SET", "data", "1"]));

async function hold(lock) {
    const lease = await lock.acquire();
    held.push(lease);
    return lease;
}

const holdMany = (name, size, options) =>
    Promise.all(Array.from({ length: size }, () => hold(other.lock(name, options))));

const handOff = (options) => (name, size) => async () => {
    const lease = await other.lock(name).acquire();
    const waiters = Array.from({ length: size }, () => client.lock(name, options).using(async () => now()));
    while ((await other.inspect(name)).waiters < size) {
        await pause(2);
    }
    // A waiter is in the queue a moment before it begins to sleep.
    await pause(2);
    const released = now();
    await lease.release();
    const delays = (await Promise.all(waiters)).map((acquired) => Number(acquired - released));
    assert.ok(Math.min(...delays) > 0, "two holders overlapped");
    return BigInt(Math.max(...delays));
};

const pairBeside = (options) => async (name, size) => {
    await holdMany(name, size, options);
    return pair(name, options);
};

const setPair = (options) => (name, size) => {
    const names = number(name, size);
    return () => client.lockAll(names.map((one) => client.lock(one, options))).using(nothing);
};

const whileTaken = (call, wanted) => async (name) => {
    await hold(other.lock(name));
    return expect(() => call(name), wanted);
};

const repeatedJob = (call) => async (name) => {
    await call(name);
    return expect(() => call(name), false);
};

async function listing(name, size, heldCount) {
    const names = number(name, size);
    await other.lockAll(names).using(nothing);
    await hold(other.lockAll(names.slice(0, heldCount)));
    return expect(async () => (await client.list(`${name}-*`)).length, heldCount);
}

/**
 * Each function gets a caller's name and the size, and returns the operation. An operation that returns a bigint
 * reports those ns in place of its whole duration.
 */
const features = {
    pair: (name) => pair(name),
    new_name: (name) => () => client.lock(`${name}-${now()}`).using(nothing),
    unconfirmed: (name) => pair(name, { confirmRelease: false }),
    long_ttl: (name) => pair(name, { ttl: 60_000 }),
    linger: (name) => pair(name.replace(/-\d+$/, ""), { linger: 20 }),
    try_taken: whileTaken((name) => client.lock(name).tryAcquire(), null),
    hand_off: handOff(),
    hand_off_readers: handOff({ shared: true }),
    reader: pairBeside({ shared: true }),
    slot: pairBeside({ slots: 1024 }),
    set: setPair(),
    set_of_readers: setPair({ shared: true }),
    set_of_slots: setPair({ slots: 4 }),
    async set_taken(name, size) {
        const names = number(name, size);
        await hold(other.lock(names.at(-1)));
        return async () => {
            const begun = now();
            assert.equal(await client.lockAll(names).tryAcquire(), null);
            const took = now() - begun;
            // The try releases its locks in the background, so the next try could stop at one of them.
            await client.lockAll(names.slice(0, -1)).using(nothing);
            return took;
        };
    },
    multi_semaphore: (name, size) => async () => {
        const semaphore = new MultiSemaphore(redis, name, size, size);
        await semaphore.acquire();
        await semaphore.release();
    },
    async extend(name) {
        const lease = await hold(client.lock(name));
        return () => lease.renew();
    },
    async renewal(name, size) {
        for (const one of number(name, size)) {
            await hold(client.lock(one, { ttl: 3000 }));
        }
        return async () => {
            const begun = processorTime();
            await pause(1000);
            const took = processorTime() - begun;
            assert.ok(
                held.every((lease) => lease.isHeld()),
                "a lease was lost",
            );
            return BigInt(took);
        };
    },
    once: (name) => expect(() => client.once(name, String(now()), nothing), true),
    once_done: repeatedJob((name) => client.once(name, "tick", nothing)),
    every: (name) => expect(() => client.every(`${name}-${now()}`, HOUR, nothing), true),
    every_not_due: repeatedJob((name) => client.every(name, HOUR, nothing)),
    campaign: (name) => async () => (await client.election(name).campaign()).release(),
    leader: whileTaken(async (name) => (await client.election(name).leader()) !== null, true),
    watch: whileTaken(async (name) => {
        const watch = client.election(name).watch();
        const { value } = await watch.next();
        await watch.return();
        return value !== null;
    }, true),
    detach: (name) => async () => {
        const lease = await client.lock(name).acquire();
        await (await other.adopt(await lease.detach())).release();
    },
    inspect: whileTaken(async (name) => (await client.inspect(name)).holders.length, 1),
    async inspect_readers(name, size) {
        await holdMany(name, size, { shared: true });
        return expect(async () => (await client.inspect(name)).holders.length, Math.min(size, 100));
    },
    list: (name, size) => listing(name, size, size),
    list_released: (name, size) => listing(name, size, 1),
    force_release: (name) => async () => {
        const lease = await client.lock(name).acquire();
        assert.ok(await other.forceRelease(name));
        await assert.rejects(lease.release(), LockLostError);
    },
    fenced: async (name, size) => fencedWrite(await hold(client.lock(name)), size),
    fenced_set: async (name, size) => fencedWrite(await hold(client.lockAll(number(name, size))), 1),
    async fenced_file(name, size) {
        const lease = await hold(client.lock(name));
        const content = new Uint8Array(size * 1000);
        return async () => (await FencedFile.open(`${folder}/${name}`, lease)).replace(content);
    },
    connect: (name) => async () => {
        const fresh = await connect(url);
        await fresh.lock(name).using(nothing);
        await fresh.close();
    },
    close: (name, size) => async () => {
        const fresh = await connect(url);
        const leases = await Promise.all(number(name, size).map((one) => fresh.lock(one).acquire()));
        const begun = now();
        await fresh.close();
        const took = now() - begun;
        assert.ok(!leases[0].isHeld());
        return took;
    },
};

async function runTurn(prepare, name, size, callers, ms) {
    const operations = await Promise.all(number(name, Number(callers)).map((one) => prepare(one, Number(size))));
    const run = operations.length === 1 ? operations[0] : () => Promise.all(operations.map((operation) => operation()));
    const samples = [];
    const until = now() + BigInt(ms) * 1_000_000n;
    do {
        const begun = now();
        const result = await run();
        samples.push(typeof result === "bigint" ? result : now() - begun);
    } while (now() < until);
    await Promise.all(held.splice(0).map((lease) => lease.release()));
    say(`ok ${samples.join(" ")}`);
}

const turns = Object.entries(features).map(([feature, prepare]) => [feature, (...words) => runTurn(prepare, ...words)]);
await answer({ hello: () => say("ok"), ...Object.fromEntries(turns) });
await Promise.all([client.close(), other.close()]);
process.exit();
