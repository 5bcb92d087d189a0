// The drop-ins for redlock, beside the real libraries.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, before, test } from "node:test";
import { Redlock as OldSesame } from "@sesamecare-oss/redlock";
import { connect, InvalidArgumentError, setLog, UnavailableError } from "fencelock";
import Redlock, { ExecutionError, Lock, ResourceLockedError, Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { Redis } from "ioredis";
import { aborted, client, eventually, LIMIT, run, serve, server, startServer } from "./server.mjs";

const require = createRequire(import.meta.url);
// The exports of redlock hide its types.
const Old: typeof Redlock = require("redlock").default;
const ONCE = { retryCount: 0 };

serve();
let redis: Redis;
let redlock: Redlock;

before(async () => {
    await eventually(() => server, "the server's start");
    redis = new Redis(server.url);
    redlock = new Redlock([redis], ONCE);
    setLog(() => undefined);
});

after(() => redis.disconnect());

const waiters = (name: string) => eventually(async () => (await client.inspect(name)).waiters > 0, "the wait");

test("import and require give the same", async () => {
    assert.deepEqual({ ...(await import("fencelock/redlock")) }, { ...require("fencelock/redlock") });
    assert.equal(require("fencelock/redlock4"), Redlock4);
});

test("old and new locks exclude each other", async () => {
    const [old, ours] = [new Old([redis], ONCE), redlock];
    for (const [holder, other] of [
        [old, ours],
        [ours, old],
    ] as const) {
        const lock = await holder.acquire(["a", "b"], LIMIT);
        await assert.rejects(other.acquire(["c", "b"], LIMIT), { name: "ExecutionError" });
        await eventually(async () => (await redis.exists("c")) === 0, "the release of the free resource");
        await lock.release();
        await holder.using(["a"], LIMIT, () => assert.rejects(other.acquire(["a"], LIMIT), { name: "ExecutionError" }));
    }
});

test("acquire, extend and release", async () => {
    const first = await redlock.acquire(["d", "d"], 60_000);
    assert.equal(await redis.get("d"), first.value);
    assert.equal(first.fence, (await client.inspect("d")).holder?.fence);
    assert.ok(first.expiration > Date.now() && first.expiration < Date.now() + 59_500);
    const second = await first.extend(600_000);
    assert.deepEqual([first.expiration, second.value, second.fence], [0, first.value, first.fence]);
    assert.ok((await redis.pttl("d")) > 60_000 && second.expiration > Date.now() + 60_000);
    await assert.rejects(first.extend(1000), { name: "ExecutionError", message: /already-expired/ });
    await first.release();
    assert.equal(await redis.exists("d"), 0);
    await redis.set("d", "next");
    await assert.rejects(second.extend(1000), ExecutionError);
    await assert.rejects(second.release(), ExecutionError);
    assert.equal(await redis.get("d"), "next");
});

test("a taken resource is a vote and an event, and a waiter gets it at the release", async () => {
    const held = await redlock.acquire(["e"], LIMIT);
    const events: unknown[] = [];
    redlock.once("error", (error) => events.push(error));
    const error = await redlock.acquire(["e"], LIMIT, { retryCount: 2, retryDelay: 5 }).catch((error) => error);
    assert.ok(error instanceof ExecutionError && events[0] instanceof ResourceLockedError);
    assert.equal(error.attempts.length, 3);
    assert.equal((await error.attempts[0])?.votesAgainst.get(redis), events[0]);
    // Polling would take longer than the test may.
    const waiting = redlock.acquire(["e"], LIMIT, { retryCount: -1, retryDelay: 10 * LIMIT });
    await waiters("e");
    await held.release();
    assert.ok(((await waiting).fence as number) > (held.fence as number));
});

test("all resources have their full duration after a wait for one of them", async () => {
    const held = await redlock.acquire(["f2"], LIMIT);
    const waiting = redlock.acquire(["f1", "f2"], LIMIT, { retryCount: -1 });
    await waiters("f2");
    await redis.pexpire("f1", LIMIT / 4);
    await held.release();
    await waiting;
    assert.ok((await redis.pttl("f1")) > LIMIT / 4);
});

test("a lock outlasts its process, expires without a warning, and can be released elsewhere", async () => {
    const program = `import { connect } from "fencelock";
        import Redlock from "fencelock/redlock";
        const client = await connect();
        const redlock = new Redlock([client]);
        const kept = await redlock.acquire(["short"], 1000);
        console.log((await redlock.acquire(["g", "h"], ${LIMIT})).value);
        await redlock.acquire(["short"], ${LIMIT}, { retryCount: -1 });
        await kept.release().catch(({ name }) => console.log(name));`;
    const { output, errors } = await run(server.url, program);
    const [value, failure] = output.split("\n") as [string, string];
    assert.deepEqual([errors, failure, await redis.exists("g", "h")], ["", "ExecutionError", 2]);
    await new Lock(redlock, ["g", "h"], value, [], Date.now() + LIMIT).release();
    assert.equal(await redis.exists("g", "h"), 0);
});

test("using renews, returns the result, and releases", async () => {
    const result = await redlock.using(["i"], 3000, async (signal, context) => {
        const { expiration, value } = context.lock;
        assert.equal(await redis.get("i"), value);
        await eventually(() => context.lock.expiration > expiration + 500, "a renewal");
        return signal.aborted;
    });
    assert.deepEqual([result, await redis.exists("i")], [false, 0]);
    await assert.rejects(
        redlock.using(["i"], LIMIT, ONCE, () => Promise.reject(new RangeError())),
        RangeError,
    );
    assert.equal(await redis.exists("i"), 0);
});

test("a loss aborts the signal, and using rejects after the routine", async () => {
    let told: unknown;
    const using = redlock.using(["j", "k"], LIMIT, async (signal) => {
        await client.forceRelease("k");
        await aborted(signal);
        told = signal.error;
    });
    await assert.rejects(using, ExecutionError);
    assert.ok(told instanceof ExecutionError);
    assert.equal(await redis.exists("j"), 0);
});

test("a server that is down gives the library's errors", async () => {
    const gone = await startServer();
    const servers = [await connect(gone.url, { connectTimeout: 2000, responseTimeout: 2000 })];
    const [five, four] = [new Redlock(servers, ONCE), new Redlock4(servers, ONCE)];
    const held = await five.acquire(["a"], LIMIT);
    await gone.stop();
    const isOutage = (error: Error) => error instanceof ExecutionError && error.cause instanceof UnavailableError;
    let told: unknown;
    four.once("clientError", (error) => {
        told = error;
    });
    await Promise.all([
        assert.rejects(five.acquire(["b"], LIMIT), isOutage),
        assert.rejects(held.release(), isOutage),
        assert.rejects(four.lock("b", LIMIT), Redlock4.LockError),
    ]);
    assert.ok(told instanceof UnavailableError);
    await five.quit();
});

test("the export Redlock uses the database of @sesamecare-oss/redlock", async (t) => {
    const third = new Redis({ host: "127.0.0.1", port: server.port, db: 3 });
    t.after(() => third.disconnect());
    for (const db of [0, 5]) {
        const lock = await new OldSesame([third as never], { db }).acquire(["l"], LIMIT);
        await assert.rejects(new Sesame([third], { ...ONCE, db }).acquire(["l"], LIMIT), ExecutionError);
        await (await new Redlock([third], ONCE).acquire(["l"], LIMIT)).release();
        await lock.release();
    }
    assert.throws(() => new Sesame([third]), /database 3.*db: 0/);
    assert.throws(() => new Redlock([third], { db: 1 }), /import \{ Redlock \}/);
});

test("what is unsafe or impossible is refused", async () => {
    const other = new Redis({ host: "127.0.0.1", port: server.port, lazyConnect: true });
    assert.throws(() => new Redlock([redis, other]), /not a majority/);
    assert.throws(() => new Redlock([]), /at least one/);
    assert.throws(() => new Redlock([{} as never]), /memory:/);
    assert.throws(() => new Redlock([redis], {}, { acquireScript: String } as never), /scripts/);
    await assert.rejects(redlock.acquire(["m"], 1.5), /integer/);
    await assert.rejects(redlock.acquire(["m"], 25 * 3_600_000), InvalidArgumentError);
    await assert.rejects(new Lock(redlock, ["m"], "0123abcd", [], 0).release(), /another library/);
});

test("version 4: promises and callbacks", async () => {
    const four = new Redlock4([redis], ONCE);
    const lock: Redlock4.Lock = await four.lock("n", 60_000);
    await assert.rejects(new Old([redis], ONCE).acquire(["n"], LIMIT));
    const refusal = await new Promise((told) => four.lock("n", LIMIT, told));
    assert.ok(refusal instanceof Redlock4.LockError && refusal.attempts === 1);
    assert.equal(await lock.extend(600_000), lock);
    assert.ok((await redis.pttl("n")) > 60_000 && (lock.fence as number) > 0);
    assert.equal(await new Promise((told) => lock.unlock(told)), null);
    await assert.rejects(lock.unlock(), Redlock4.LockError);
    await assert.rejects(lock.extend(1000), { attempts: 0 });
});
