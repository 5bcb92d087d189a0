// Runs the same random calls, pauses and outside changes against redlock and its drop-in, and compares results, holders and expiries.
// FENCELOCK_SEED chooses the steps. They avoid the differences that docs/migrate/node.md and `Redlock5` list.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { setLog } from "fencelock";
import type { Lock, default as Redlock } from "fencelock/redlock";
import { Redis } from "ioredis";
import { eventually, HANG_LIMIT, LONG, type Picker, picker, reportProgress, SEED, serve, server } from "./server.mjs";

const require = createRequire(import.meta.url);
const STEPS = LONG ? 3000 : 150;
const KEYS = ["a", "b", "c"];
/** None of these ends during a run. The last two are beyond the limits of a renewed lease and of any lease. */
const DURATIONS = [1_800_000, 3_600_000, 7_200_000, 90_000_000];
/** A duration whose end the step waits for. */
const BRIEF = 60;

serve();
setLog(() => undefined);

interface Library {
    Redlock: typeof Redlock;
    Lock: typeof Lock;
}

/** The observations of a step: facts that must be equal, and timestamps that may differ by the duration of a step. */
interface Observation {
    facts: unknown[];
    times: number[];
}

/** One library with keys of its own, and the locks that it has returned. */
class Side {
    readonly redis: Redis;
    readonly redlock: Redlock;
    /** The latest lock comes first. */
    readonly locks: Lock[] = [];
    /** Numbers the lock values in order of appearance, as the values themselves are random. */
    readonly #owners = new Map<string, number>();
    #count = 0;

    constructor(
        readonly library: Library,
        keyPrefix: string,
    ) {
        this.redis = new Redis(server.url, { keyPrefix });
        this.redlock = new library.Redlock([this.redis], { retryCount: 0 });
    }

    add(lock: Lock): Observation {
        if (!this.#owners.has(lock.value)) {
            this.#owners.set(lock.value, this.#count++);
        }
        this.locks.unshift(lock);
        return { facts: [lock.resources, this.#owners.get(lock.value)], times: [lock.expiration] };
    }

    async waitFor(resources: string[], duration: number): Promise<Observation> {
        const settings = { retryCount: -1, retryDelay: 5, retryJitter: 0 };
        const { value, expiration } = await this.redlock.acquire(resources, duration, settings);
        // The fork's lock keeps these settings, and would retry a failed extension for ever.
        return this.add(new this.library.Lock(this.redlock, resources, value, [], expiration));
    }

    /** Returns each key's holder and the end of its expiry. */
    async keys(): Promise<Observation> {
        const seen: Observation = { facts: [], times: [] };
        for (const key of KEYS) {
            const [value, left] = await Promise.all([this.redis.get(key), this.redis.pttl(key)]);
            const owner = value === null || value === "foreign" ? value : (this.#owners.get(value) ?? "using");
            seen.facts.push(key, owner, Math.min(left, 0));
            seen.times.push(left > 0 ? Date.now() + left : 0);
        }
        return seen;
    }
}

type Step = [description: string, run: (side: Side) => Promise<Observation | undefined>];

function nextStep(pick: Picker): Step {
    const [key, duration, age] = [pick(KEYS), pick(DURATIONS), pick([0, 0, 0, 1, 1, 2, 5])];
    const resources = pick([[key], [key], ["a", "b"], ["c", "b"], ["b", "c", "a"]]);
    const driftFactor = pick([0.01, 0.01, 0.2]);
    const withLock = (name: string, run: (side: Side, lock: Lock) => Promise<Observation | undefined>): Step => [
        `${name}, on the lock of age ${age}`,
        async (side) => side.locks[age] && run(side, side.locks[age]),
    ];
    const outside = (name: string, run: (redis: Redis) => Promise<unknown>): Step => [
        `${name}, from outside`,
        ({ redis }) => run(redis).then(() => undefined),
    ];
    const acquire: Step = [
        `acquire ${resources} for ${duration} with drift ${driftFactor}`,
        async (side) => side.add(await side.redlock.acquire(resources, duration, { driftFactor })),
    ];
    const extend = withLock(`extend to ${duration}`, async (side, lock) => {
        try {
            return side.add(await lock.extend(duration));
        } catch (error) {
            // redlock keeps the expiration of a lock that it has found lost. The drop-in resets it.
            lock.expiration = 0;
            throw error;
        }
    });
    const release = withLock("release", async (_, lock) => ({
        facts: [(await lock.release()).attempts.length],
        times: [],
    }));
    const ending = pick(["returns", "returns", "throws", "loses its key"]);
    return pick<Step>([
        acquire,
        acquire,
        acquire,
        extend,
        extend,
        release,
        release,
        release,
        withLock("rebuild from its value", async (side, { resources, value, expiration }) =>
            side.add(new side.library.Lock(side.redlock, resources, value, [], expiration)),
        ),
        withLock("shorten, and pause beyond the end", async ({ redis }, lock) => {
            // The other resources of a partly lost lock may expire before the drop-in restores their expiries.
            if (new Set((await redis.mget(lock.resources)).map((value) => value === lock.value)).size > 1) {
                return undefined;
            }
            // The lock may end before the response arrives, so only the effect on the keys is compared.
            await lock.extend(BRIEF).catch(() => undefined);
            lock.expiration = 0;
            await pause(BRIEF + 5);
            return undefined;
        }),
        [
            `free ${resources}, acquire them briefly, and pause beyond the end`,
            async (side) => {
                await side.redis.del(resources);
                // On a busy machine the lock may end before the call returns, and the drop-in then needs another attempt.
                await side.waitFor(resources, BRIEF);
                await pause(BRIEF + 5);
                return undefined;
            },
        ],
        [
            `wait for ${resources} until their keys expire, and hold them for ${duration}`,
            async (side) => {
                await Promise.all(resources.map((resource) => side.redis.pexpire(resource, BRIEF)));
                return side.waitFor(resources, duration);
            },
        ],
        [
            `using ${resources} for ${duration}, whose routine ${ending}`,
            (side) =>
                side.redlock.using(resources, duration, async () => {
                    if (ending === "throws") {
                        throw new RangeError("the routine has failed");
                    }
                    if (ending === "loses its key") {
                        await side.redis.del(resources[0] as string);
                    }
                    return side.keys();
                }),
        ],
        outside(`DEL ${key}`, (redis) => redis.del(key)),
        outside(`DEL ${resources}`, (redis) => redis.del(resources)),
        outside(`SET ${key} PX ${duration}`, (redis) => redis.set(key, "foreign", "PX", duration)),
        outside(`PEXPIRE ${key} ${duration}`, (redis) => redis.pexpire(key, duration)),
        outside(`PERSIST ${key}`, (redis) => redis.persist(key)),
    ]);
}

async function outcomeOf(side: Side, run: Step[1]): Promise<Observation> {
    const seen = await run(side).catch(async ({ name, message, attempts = [] }) => {
        const votes = [...((await attempts[0])?.votesAgainst.values() ?? [])].map(String);
        return { facts: [name, message, attempts.length, votes], times: [] };
    });
    const ended = side.locks.slice(0, 6).map((lock) => lock.expiration < Date.now());
    return { facts: [seen?.facts, ended], times: seen?.times ?? [] };
}

for (const [name, exported] of [
    ["redlock", "default"],
    ["@sesamecare-oss/redlock", "Redlock"],
] as const) {
    test(`the drop-in behaves as ${name}`, async (t) => {
        await eventually(() => server, "the server's start");
        const [old, ours] = [name, "fencelock/redlock"].map((module) => {
            const { [exported]: Redlock, Lock } = require(module);
            const side = new Side({ Redlock, Lock }, `${name}:${module}:`);
            t.after(() => side.redis.disconnect());
            return side;
        }) as [Side, Side];
        const [pick, history] = [picker(`${SEED} ${name}`), [] as string[]];
        // The two sides set an expiry within one step, and read it within another.
        let longestStep = 0;
        for (let count = 0; count < STEPS; count++) {
            const [description, run] = nextStep(pick);
            history.push(description);
            reportProgress();
            const begun = performance.now();
            const compare = (expected: Observation, actual: Observation) => {
                const context = `FENCELOCK_SEED=${SEED}, step ${count}, after:\n${history.slice(-12).join("\n")}`;
                const both = `old: ${JSON.stringify(expected)}\nnew: ${JSON.stringify(actual)}`;
                longestStep = Math.max(longestStep, performance.now() - begun);
                const isClose = (time: number, at: number) =>
                    Math.abs(time - (actual.times[at] as number)) <= 2 * longestStep + 5;
                assert.ok(
                    isDeepStrictEqual(actual.facts, expected.facts) && expected.times.every(isClose),
                    `${context}\n${both}`,
                );
            };
            compare(...(await Promise.all([outcomeOf(old, run), outcomeOf(ours, run)])));
            const expected = await old.keys();
            let actual = await ours.keys();
            // An acquire that has failed releases its resources in the background.
            while (!isDeepStrictEqual(actual.facts, expected.facts) && performance.now() < begun + HANG_LIMIT) {
                reportProgress();
                await pause(5);
                actual = await ours.keys();
            }
            compare(expected, actual);
        }
    });
}
