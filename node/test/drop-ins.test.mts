// Tests what all drop-ins share: waiting for an unavailable server, and the handling of test doubles.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { ClosedError, setLog, UnavailableError } from "fencelock";
import { MultiSemaphore, Mutex } from "fencelock/redis-semaphore";
import Redlock, { ExecutionError, Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { Redis } from "ioredis";
import {
    aborted,
    client,
    eventually,
    HANG_LIMIT,
    LONG_TTL,
    LONG_WAIT,
    RENEWED_TTL,
    serve,
    server,
    startServer,
    startServerAt,
} from "./server.mjs";

const SHORT = { retryCount: 1, retryDelay: 10, retryJitter: 0 };
const MANY_RETRIES = { retryCount: 25, retryDelay: HANG_LIMIT };
const SHORT_TIMEOUT = { acquireTimeout: 10, lockTimeout: LONG_TTL };

serve();
setLog(() => undefined);

/** The drop-ins only read this client, so it never connects. */
function redisAt(port: number, options: { enableOfflineQueue?: boolean } = {}): Redis {
    return new Redis({ host: "127.0.0.1", port, lazyConnect: true, ...options });
}

function shortWaits(redis: Redis): Promise<unknown>[] {
    return [
        new Redlock([redis], SHORT).acquire(["a"], LONG_TTL),
        new Redlock([redis], { retryCount: 0 }).acquire(["b", "c"], LONG_TTL),
        new Redlock4([redis], SHORT).lock("d", LONG_TTL),
        new Mutex(redis, "e", { ...SHORT_TIMEOUT, refreshInterval: 0 }).acquire(),
        new MultiSemaphore(redis, "f", 3, 2, { ...SHORT_TIMEOUT, refreshInterval: 0 }).acquire(),
    ];
}

function setUrl(t: TestContext, url: string): void {
    const before = process.env.FENCELOCK_URL;
    process.env.FENCELOCK_URL = url;
    t.after(() => {
        process.env.FENCELOCK_URL = before ?? "";
    });
}

test("a short wait outlasts a slow server", async () => {
    await server.command("CLIENT PAUSE 400");
    await Promise.all(shortWaits(redisAt(server.port)));
});

test("calls outlast a restart, unless the client's offline queue is off", async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "fencelock-restart-"));
    t.after(() => rmSync(folder, { recursive: true }));
    const first = await startServer("--dir", folder);
    t.after(first.stop);
    const redis = redisAt(first.port);
    const redlock = new Redlock([redis]);
    const [five, four] = [await redlock.acquire(["g"], LONG_TTL), await new Redlock4([redis]).lock("h", LONG_TTL)];
    const mutex = new Mutex(redis, "i", SHORT_TIMEOUT);
    await mutex.acquire();
    let using: Promise<void> | undefined;
    await new Promise<void>((onStopped) => {
        using = redlock.using(["j"], LONG_TTL, async () => {
            await first.command("SAVE");
            await first.stop();
            onStopped();
        });
    });
    const all = Promise.all([using, five.extend(LONG_TTL), four.unlock(), mutex.release(), ...shortWaits(redis)]);
    const impatient = new Mutex(redisAt(first.port, { enableOfflineQueue: false }), "k", SHORT_TIMEOUT);
    await Promise.race([all, Promise.all([assert.rejects(impatient.acquire(), UnavailableError), pause(300)])]);
    const second = await startServerAt(first.port, "--dir", folder);
    t.after(second.stop);
    await all;
    assert.deepEqual([await second.command("EXISTS a g"), await second.command("EXISTS h mutex:i j")], [":2", ":0"]);
});

test("closing the Redis client ends waits and refuses acquires, until it connects again", async (t) => {
    const closers = [(redis: Redis) => new Redlock([redis]).quit(), (redis: Redis) => new Redlock4([redis]).quit()];
    for (const close of [...closers, (redis: Redis) => Promise.all([redis.quit(), once(redis, "end")])]) {
        const redis = new Redis(server.url);
        t.after(() => redis.disconnect());
        const [five, four] = [new Redlock([redis], MANY_RETRIES), new Redlock4([redis], MANY_RETRIES)];
        const mutex = new Mutex(redis, "o", { acquireTimeout: LONG_WAIT });
        const held = await five.acquire(["mutex:o"], LONG_TTL);
        const isClosed = (error: Error) => (error.cause ?? error) instanceof ClosedError;
        const allFail = () =>
            Promise.all([
                assert.rejects(five.acquire(["mutex:o"], LONG_TTL), (e) => e instanceof ExecutionError && isClosed(e)),
                assert.rejects(four.lock("mutex:o", LONG_TTL), (e) => e instanceof Redlock4.LockError && isClosed(e)),
                assert.rejects(mutex.acquire(new AbortController().signal), ClosedError),
            ]);
        const waits = allFail();
        await eventually(async () => (await client.inspect("mutex:o")).waiters === 3, "the waits");
        await close(redis);
        await waits;
        await assert.rejects(held.extend(LONG_TTL), isClosed);
        await held.release();
        await allFail();
        await eventually(() => redis.status === "end", "the end of the connection");
        await redis.connect();
        await (await five.acquire(["mutex:o"], LONG_TTL)).release();
    }
});

test("closing a Redis client while it waits to reconnect ends waits", async (t) => {
    await server.command("SET mutex:q taken");
    for (const close of ["disconnect", "quit"] as const) {
        for (const isCutFirst of [false, true]) {
            const redis = new Redis(server.url, { retryStrategy: () => LONG_WAIT });
            t.after(() => redis.disconnect());
            const id = await redis.client("ID");
            const cut = () => Promise.all([once(redis, "reconnecting"), server.command(`CLIENT KILL ID ${id}`)]);
            if (isCutFirst) {
                await cut();
            }
            const waits = Promise.all([
                assert.rejects(
                    new Redlock([redis], MANY_RETRIES).acquire(["mutex:q"], LONG_TTL),
                    (error: Error) => error.cause instanceof ClosedError,
                ),
                assert.rejects(new Mutex(redis, "q", { acquireTimeout: LONG_WAIT }).acquire(), ClosedError),
            ]);
            await eventually(async () => (await client.inspect("mutex:q")).waiters === 2, "the waits");
            if (!isCutFirst) {
                await cut();
            }
            await redis[close]();
            await waits;
            await eventually(async () => (await client.inspect("mutex:q")).waiters === 0, "an empty queue");
        }
    }
});

test("the timer of a using extends through an outage until the expiration, and once after a loss", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const redlock = new Redlock([redisAt(own.port, { enableOfflineQueue: false })]);
    // With a chosen value, a timer extends the lock.
    Object.assign(redlock, { _random: () => "chosen" });
    const extend = t.mock.method(redlock, "extend");

    const halfway = { automaticExtensionThreshold: RENEWED_TTL };
    const lost = redlock.using(["p"], 2 * RENEWED_TTL, halfway, async (signal) => {
        await own.command("DEL p");
        await aborted(signal);
    });
    await assert.rejects(lost, ExecutionError);
    assert.equal(extend.mock.callCount(), 1);
    const observer = new Redis(own.url);
    t.after(() => observer.disconnect());
    await redlock.using(["p"], 2 * RENEWED_TTL, halfway, async (signal, context) => {
        await own.command("CONFIG SET min-replicas-to-write 1");
        await eventually(async () => (await observer.info("errorstats")).includes("NOREPLICAS"), "a refused extension");
        await own.command("CONFIG SET min-replicas-to-write 0");
        await eventually(() => context.extensions > 0 || signal.aborted, "the end of the extension");
        assert.deepEqual([signal.aborted, extend.mock.callCount()], [false, 2]);
    });
});

test("a test double fails only on first use", async (t) => {
    setUrl(t, server.url);
    const answersAll = new Proxy({}, { get: () => () => undefined });
    for (const double of [{}, { sendCommand() {} }, answersAll] as never[]) {
        const [five, sesame] = [new Redlock([double]), new Sesame([double], { db: 1 })];
        const [four, mutex] = [new Redlock4([double]), new Mutex(double, "l")];
        for (const use of [
            five.acquire(["l"], LONG_TTL),
            sesame.acquire(["l"], LONG_TTL),
            four.lock("l", LONG_TTL),
            mutex.acquire(),
        ]) {
            await assert.rejects(use, { name: "InvalidArgumentError", message: /ioredis/ });
        }
    }
});

test("a memory: URL is used for test doubles, but not for clients that may reach a server", async (t) => {
    setUrl(t, "memory:doubles");
    const likeIoredisMock = { shaScripts: {}, keyData: "", evalsha() {} };
    await new Redlock([{} as never]).using(["mutex:m"], LONG_TTL, async () => {
        assert.equal(await new Mutex(likeIoredisMock as never, "m", SHORT_TIMEOUT).tryAcquire(), false);
        await new Mutex(redisAt(server.port), "m", { ...SHORT_TIMEOUT, refreshInterval: 0 }).acquire();
        assert.equal(await server.command("EXISTS mutex:m"), ":1");
    });
    for (const wrapper of [{ evalsha() {} }, { sendCommand() {} }, Promise.resolve({}), server.url]) {
        await assert.rejects(new Mutex(wrapper as never, "n").acquire(), { name: "InvalidArgumentError" });
    }
});
