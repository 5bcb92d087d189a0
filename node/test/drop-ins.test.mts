// What all drop-ins share: the wait for a server, and the doubles of tests.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { setLog, UnavailableError } from "fencelock";
import { MultiSemaphore, Mutex } from "fencelock/redis-semaphore";
import Redlock, { Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { Redis } from "ioredis";
import { LIMIT, serve, server, startServer, startServerAt } from "./server.mjs";

const SHORT = { retryCount: 1, retryDelay: 10, retryJitter: 0 };
const HASTY = { acquireTimeout: 10, lockTimeout: LIMIT };

serve();
setLog(() => undefined);

/** The drop-ins only read this client, so it never connects. */
function redisAt(port: number, options: { enableOfflineQueue?: boolean } = {}): Redis {
    return new Redis({ host: "127.0.0.1", port, lazyConnect: true, ...options });
}

function shortWaits(redis: Redis): Promise<unknown>[] {
    return [
        new Redlock([redis], SHORT).acquire(["a"], LIMIT),
        new Redlock([redis], { retryCount: 0 }).acquire(["b", "c"], LIMIT),
        new Redlock4([redis], SHORT).lock("d", LIMIT),
        new Mutex(redis, "e", { ...HASTY, refreshInterval: 0 }).acquire(),
        new MultiSemaphore(redis, "f", 3, 2, { ...HASTY, refreshInterval: 0 }).acquire(),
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
    await server.ask("CLIENT PAUSE 400");
    await Promise.all(shortWaits(redisAt(server.port)));
});

test("calls outlast a restart, unless the client keeps no commands", async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "fencelock-restart-"));
    t.after(() => rmSync(folder, { recursive: true }));
    const first = await startServer("--dir", folder);
    t.after(first.stop);
    const redis = redisAt(first.port);
    const redlock = new Redlock([redis]);
    const [five, four] = [await redlock.acquire(["g"], LIMIT), await new Redlock4([redis]).lock("h", LIMIT)];
    const mutex = new Mutex(redis, "i", HASTY);
    await mutex.acquire();
    let using: Promise<void> | undefined;
    await new Promise<void>((isAway) => {
        using = redlock.using(["j"], LIMIT, async () => {
            await first.ask("SAVE");
            await first.stop();
            isAway();
        });
    });
    const all = Promise.all([using, five.extend(LIMIT), four.unlock(), mutex.release(), ...shortWaits(redis)]);
    const impatient = new Mutex(redisAt(first.port, { enableOfflineQueue: false }), "k", HASTY);
    await Promise.race([all, Promise.all([assert.rejects(impatient.acquire(), UnavailableError), pause(300)])]);
    const second = await startServerAt(first.port, "--dir", folder);
    t.after(second.stop);
    await all;
    assert.deepEqual([await second.ask("EXISTS a g"), await second.ask("EXISTS h mutex:i j")], [":2", ":0"]);
});

test("a client with its own version of a method that may change the keys is refused", () => {
    const options = { host: "127.0.0.1", port: server.port, lazyConnect: true };
    const withOwn = (method: string) => {
        class Own extends Redis {}
        Object.assign(Own.prototype, { [method]: () => undefined });
        return new Own(options);
    };
    for (const method of ["evalsha", "eval", "sendCommand"]) {
        const refusal = { name: "InvalidArgumentError", message: new RegExp(`its own ${method}\\(`) };
        assert.throws(() => new Redlock([withOwn(method)]), refusal);
        assert.throws(() => new Redlock4([Object.assign(new Redis(options), { [method]: () => undefined })]), refusal);
    }
    assert.throws(() => new Mutex(withOwn("set"), "a"), /its own set/);
    assert.doesNotThrow(() => [new Redlock([withOwn("set")]), new Mutex(withOwn("duplicate"), "a")]);
});

test("a double only fails at its first use", async (t) => {
    setUrl(t, server.url);
    const answersAll = new Proxy({}, { get: () => () => undefined });
    for (const double of [{}, { sendCommand() {} }, answersAll] as never[]) {
        const [five, sesame] = [new Redlock([double]), new Sesame([double], { db: 1 })];
        const [four, mutex] = [new Redlock4([double]), new Mutex(double, "l")];
        for (const use of [
            five.acquire(["l"], LIMIT),
            sesame.acquire(["l"], LIMIT),
            four.lock("l", LIMIT),
            mutex.acquire(),
        ]) {
            await assert.rejects(use, { name: "InvalidArgumentError", message: /ioredis/ });
        }
    }
});

test("a memory: URL serves doubles, and nothing that may reach a server", async (t) => {
    setUrl(t, "memory:doubles");
    const likeIoredisMock = { shaScripts: {}, keyData: "", evalsha() {} };
    await new Redlock([{} as never]).using(["mutex:m"], LIMIT, async () => {
        assert.equal(await new Mutex(likeIoredisMock as never, "m", HASTY).tryAcquire(), false);
        await new Mutex(redisAt(server.port), "m", { ...HASTY, refreshInterval: 0 }).acquire();
        assert.equal(await server.ask("EXISTS mutex:m"), ":1");
    });
    for (const wrapper of [{ evalsha() {} }, { sendCommand() {} }, Promise.resolve({}), server.url]) {
        await assert.rejects(new Mutex(wrapper as never, "n").acquire(), { name: "InvalidArgumentError" });
    }
});
