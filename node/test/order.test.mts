// Makes the same random calls with each drop-in and with its original, and awaits only some of them. The original has one
// connection, so its results show the order of the calls. FENCELOCK_SEED chooses them.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { connect, setLog } from "fencelock";
import type * as Semaphores from "fencelock/redis-semaphore";
import type * as Five from "fencelock/redlock";
import type Four from "fencelock/redlock4";
import { Redis } from "ioredis";
import { LONG, LONG_TTL, PATIENT, type Picker, picker, reportProgress, SEED, serve, server } from "./server.mjs";

const require = createRequire(import.meta.url);
const ROUNDS = LONG ? 2000 : 120;
/** The unit of the durations in ms. It is so long that the remaining time shows which call has set it. */
const UNIT = 10_000_000;
const RESOURCES = [["a"], ["a"], ["b"], ["a", "b"]];

serve();
setLog(() => undefined);

/** A lock that an acquire has returned. */
interface Held {
    extend(units: number): Promise<unknown>;
    release(): Promise<unknown>;
}

/** One library's locks, in the form that all share. */
interface Library {
    /** The keys whose expiries are compared. */
    readonly keys: string[];
    /** Whether an acquire takes several requests by design, so that the test has to await it. */
    readonly awaitsAcquires?: boolean;
    acquire(pick: Picker, id: string): Promise<Held>;
}

type Open = (module: string, redis: Redis) => Library;

/** Makes a redlock's next acquire store this value, or leaves the choice to the library. */
function chooseValue(redlock: object, value: string | undefined): void {
    Reflect.deleteProperty(redlock, "_random");
    Object.assign(redlock, value && { _random: () => value });
}

function redlock5(exported: "default" | "Redlock"): Open {
    return (module, redis) => {
        const library: typeof Five = require(module);
        const redlock = new library[exported]([redis], { retryCount: 0 });
        return {
            keys: ["a", "b"],
            async acquire(pick, id) {
                chooseValue(redlock, pick([id, undefined]));
                const { resources, value } = await redlock.acquire(pick(RESOURCES), UNIT);
                // A lock object refuses some calls by itself, depending on which responses it has seen.
                const copy = () => new library.Lock(redlock, resources, value, [], Number.POSITIVE_INFINITY);
                return { extend: (units) => copy().extend(units * UNIT), release: () => copy().release() };
            },
        };
    };
}

const redlock4: Open = (module, redis) => {
    const Redlock: typeof Four = require(module);
    const redlock = new Redlock([redis], { retryCount: 0 });
    return {
        keys: ["a", "b"],
        async acquire(pick, id) {
            chooseValue(redlock, pick([id, undefined]));
            const { resource, value } = await redlock.lock(pick(RESOURCES), UNIT);
            const copy = () => new Redlock.Lock(redlock, resource, value, Number.POSITIVE_INFINITY);
            return { extend: (units) => copy().extend(units * UNIT), release: () => copy().unlock() };
        },
    };
};

const ONE_ATTEMPT = { acquireAttemptsLimit: 1, retryInterval: 1, lockTimeout: LONG_TTL, onLockLost() {} };

const mutex: Open = (module, redis) => {
    const { Mutex }: typeof Semaphores = require(module);
    return {
        keys: [],
        async acquire(pick, id) {
            const options = { ...ONE_ATTEMPT, ...pick([{}, { refreshInterval: 0 }]) };
            const lock = new Mutex(redis, "a", { ...options, identifier: pick([id, undefined]) });
            await lock.acquire();
            const takeOver = { ...ONE_ATTEMPT, refreshInterval: 0, acquiredExternally: true } as const;
            return {
                extend: () => new Mutex(redis, "a", { ...takeOver, identifier: lock.identifier }).acquire(),
                release: () => lock.release(),
            };
        },
    };
};

function semaphore(permits: number): Open {
    return (module, redis) => {
        const { Semaphore, MultiSemaphore }: typeof Semaphores = require(module);
        return {
            keys: [],
            awaitsAcquires: permits > 1,
            async acquire(pick) {
                const options = { ...ONE_ATTEMPT, ...pick([{}, { refreshInterval: 0 }]) };
                const lock =
                    permits > 1
                        ? new MultiSemaphore(redis, "a", 2 * permits + 1, permits, options)
                        : new Semaphore(redis, "a", 2, options);
                await lock.acquire();
                return { extend: async () => undefined, release: () => lock.release() };
            },
        };
    };
}

/** Has the server load the library's scripts: the original repeats a call after its later ones if a script is missing. */
async function loadScripts(library: Library): Promise<void> {
    const held = await library.acquire(picker("first"), "first");
    await held.extend(1);
    await held.release();
}

/** Makes one round of calls, and describes each with its result. `locks` has the latest lock first, and gains the new ones. */
async function playRound(library: Library, locks: Held[], pick: Picker, round: number): Promise<string[]> {
    const calls: Promise<string>[] = [];
    const acquired: Held[] = [];
    for (let at = 0, count = pick([2, 3, 5, 8]); at < count; at++) {
        const age = pick([0, 0, 0, 1, 1, 2]);
        const units = pick([2, 3, 4, 5]);
        const lock = locks[age];
        const kind = lock ? pick(["acquire", "acquire", "extend", "release", "release"] as const) : "acquire";
        const acquire = async () => {
            acquired[at] = await library.acquire(pick, `chosen-${round}-${at}`);
        };
        const call = lock && kind !== "acquire" ? lock[kind](units) : acquire();
        const isAwaited = pick([false, false, false, true]) || (kind === "acquire" && library.awaitsAcquires);
        const what = `${isAwaited ? "await " : ""}${kind}${kind === "acquire" ? "" : ` of age ${age}`}`;
        calls.push(
            call.then(
                () => `${what}: done`,
                (error) => `${what}: ${error.constructor.name}`,
            ),
        );
        if (isAwaited) {
            await calls.at(-1);
        }
    }
    const results = await Promise.all(calls);
    locks.unshift(...acquired.filter(Boolean).reverse());
    // No later call could release an older lock, which would then block all acquires.
    await Promise.allSettled(locks.splice(3).map((lock) => lock.release()));
    return results;
}

for (const [name, original, dropIn, open] of [
    ["redlock 5", "redlock", "redlock", redlock5("default")],
    ["the fork of redlock", "@sesamecare-oss/redlock", "redlock", redlock5("Redlock")],
    ["redlock 4", "redlock4", "redlock4", redlock4],
    ["a mutex", "redis-semaphore", "redis-semaphore", mutex],
    ["a semaphore", "redis-semaphore", "redis-semaphore", semaphore(1)],
    ["a semaphore with permits", "redis-semaphore", "redis-semaphore", semaphore(2)],
] as const) {
    test(`calls that are not awaited keep their order, as with ${name}`, async (t) => {
        const sides = [original, `fencelock/${dropIn}`].map((module) => {
            const redis = new Redis(server.url, { keyPrefix: `${name}:${module}:` });
            t.after(() => redis.disconnect());
            return { redis, library: open(module, redis), locks: [] as Held[], pick: picker(`${SEED} ${name}`) };
        });
        await loadScripts(sides[0]?.library as Library);
        for (let round = 0; round < ROUNDS; round++) {
            reportProgress();
            const [expected, actual] = await Promise.all(
                sides.map(async ({ redis, library, locks, pick }) => {
                    const results = await playRound(library, locks, pick, round);
                    const left = await Promise.all(library.keys.map((key) => redis.pttl(key)));
                    return { seed: SEED, round, results, units: left.map((ms) => Math.round(ms / UNIT)) };
                }),
            );
            assert.deepEqual(actual, expected);
        }
    });
}

test("a release stays behind an acquire that waits in a backlog", async (t) => {
    const { default: Redlock }: typeof Five = require("fencelock/redlock");
    const redis = new Redis(server.url, { keyPrefix: "backlog:" });
    t.after(() => redis.disconnect());
    const redlock = new Redlock([redis], { retryCount: 0 });
    const held = await redlock.acquire(["a"], UNIT);
    const crowd = Array.from({ length: 300 }, (_, at) => redlock.acquire([`other-${at}`], UNIT));
    const refused = assert.rejects(redlock.acquire(["a"], UNIT), { name: "ExecutionError" });
    await Promise.all([held.release(), refused, ...crowd]);
});

test("a call at the moment when the connection opens stays behind those that waited for it", async () => {
    for (let round = 0; round < 10; round++) {
        reportProgress();
        await using client = await connect(server.url, { ...PATIENT, lazy: true });
        const lock = client.lock(`opening-${round}`, { ttl: LONG_TTL });
        const first = lock.tryAcquire();
        const later: Promise<unknown>[] = [];
        // That moment has no event, so the calls are spread over the time of the first one.
        while (later.length < 50 && (await Promise.race([first.then(() => false), pause(1, true)]))) {
            later.push(lock.tryAcquire());
        }
        await Promise.all(later);
        assert.notEqual(await first, null);
    }
});
