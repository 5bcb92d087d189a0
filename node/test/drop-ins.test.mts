// Tests what all drop-ins share: waiting for an unavailable server, and the handling of test doubles.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { ClosedError, connect, DeniedError, FencelockError, setLog, UnavailableError } from "fencelock";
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
    PATIENT,
    RENEWED_TTL,
    run,
    serve,
    server,
    startServer,
    startServerAt,
} from "./server.mjs";

const require = createRequire(import.meta.url);
const SHORT = { retryCount: 1, retryDelay: 10, retryJitter: 0 };
const MANY_RETRIES = { retryCount: 25, retryDelay: HANG_LIMIT };
const SHORT_TIMEOUT = { acquireTimeout: 10, lockTimeout: LONG_TTL };

serve();
setLog(() => undefined);

/** The drop-ins only read this client, so it never connects. */
function redisAt(port: number, options: { enableOfflineQueue?: boolean; password?: string; db?: number } = {}): Redis {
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
            // The first lock checks the client's keys, which needs its connection.
            await new Redlock([redis]).using(["checked"], LONG_TTL, async () => undefined);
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
            () => five.acquire(["l"], LONG_TTL),
            () => sesame.acquire(["l"], LONG_TTL),
            () => four.lock("l", LONG_TTL),
            () => mutex.acquire(),
        ]) {
            await assert.rejects(use(), { name: "InvalidArgumentError", message: /ioredis/ });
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

/** Programs that take locks whose keys end with `NAME`, and define a function that releases them. */
const RELEASED_AT_EXIT = {
    redlock: `const lock = await new Redlock([redis]).acquire(["1:NAME", "2:NAME"], ttl), release = () => lock.release();`,
    redlock4: `const lock = await new Redlock4([redis]).lock("NAME", ttl), release = () => lock.unlock();`,
    "a lock of another process, by a client that has yet to connect": `await redis.set("NAME", "theirs", "PX", ttl);
        const redlock = new Redlock([redis]), release = () => new Lock(redlock, ["NAME"], "theirs", [], 0).release();`,
    "a mutex with an identifier": `const lock = new Mutex(redis, "NAME", { lockTimeout: ttl, identifier: "chosen" });
        await lock.acquire(); const release = () => lock.release();`,
    "a semaphore without renewal": `const lock = new MultiSemaphore(redis, "NAME", 3, 2, { lockTimeout: ttl, refreshInterval: 0 });
        await lock.acquire(); const release = () => lock.release();`,
    "a set of leases without renewal": `const locks = await connect(redis);
        const leases = await locks.lockAll(["1:NAME", "2:NAME"].map((name) => locks.lock(name, { ttl, renew: false }))).acquire();
        const release = () => { leases.release(); };`,
    "a lease without renewal": `const lease = await (await connect(redis)).lock("NAME", { ttl, renew: false }).acquire();
        const release = () => { lease.check(); lease.release(); };`,
};

for (const [ending, code, status] of [
    ["the end of the program", "", 0],
    ["process.exit()", "process.exit();", 0],
    ["an uncaught error", 'setImmediate(() => { throw new Error("its own"); });', 1],
] as const) {
    test(`a release in an exit handler is delivered after ${ending}`, async () => {
        // Each lock has a database, and so a fencelock client, of its own.
        const locks = Object.values(RELEASED_AT_EXIT).map(
            (take, db) => `{
                const redis = new Redis(process.env.FENCELOCK_URL.replace(/0$/, "${db + 1}"));
                ${take.replaceAll("NAME", "at-exit")}
                process.on("exit", release);
                await redis.ping();
                redis.stream.unref();
            }`,
        );
        const result = await run(
            server.url,
            `import { connect } from "fencelock";
            import { MultiSemaphore, Mutex } from "fencelock/redis-semaphore";
            import Redlock, { Lock } from "fencelock/redlock";
            import Redlock4 from "fencelock/redlock4";
            import { Redis } from "ioredis";
            const ttl = ${LONG_TTL};
            ${locks.join("\n")}
            process.on("exit", () => console.log("ends"));
            ${code}`,
        );
        const left: string[] = [];
        for (const [db, what] of Object.keys(RELEASED_AT_EXIT).entries()) {
            const redis = new Redis({ host: "127.0.0.1", port: server.port, db: db + 1 });
            left.push(...(await redis.keys("*at-exit")).map((key) => `${what}: ${key}`));
            await redis.flushdb();
            redis.disconnect();
        }
        assert.deepEqual([left, result.code, result.output], [[], status, "ends\n"], result.errors);
    });
}

/** Programs that call `end` as they end, and then kill themselves. */
const SELF_KILLING = {
    "an exit handler": 'process.on("exit", () => { end(); process.kill(process.pid, "SIGKILL"); }); process.exit();',
    // The package signal-exit does this.
    "a signal's listener": `process.once("SIGTERM", () => { end(); process.kill(process.pid, "SIGTERM"); });
        process.kill(process.pid, "SIGTERM");`,
};

/** The other releases need a response first: to a login, or to the lookup of a chosen token. */
const RELEASED_BY_ONE_REQUEST = Object.entries(RELEASED_AT_EXIT).filter(([what]) => !/connect|identifier/.test(what));

const DROP_IN_IMPORTS = `import { connect } from "fencelock";
    import { MultiSemaphore, Mutex } from "fencelock/redis-semaphore";
    import Redlock, { Lock } from "fencelock/redlock";
    import Redlock4 from "fencelock/redlock4";
    import { Redis } from "ioredis";
    const ttl = ${LONG_TTL}, redis = new Redis(process.env.FENCELOCK_URL);`;

for (const [handler, code] of Object.entries(SELF_KILLING)) {
    test(`a release is delivered although ${handler} then kills the process`, async (t) => {
        const redis = new Redis(server.url);
        t.after(() => redis.disconnect());
        for (const [what, take] of RELEASED_BY_ONE_REQUEST) {
            const name = `killed by ${handler}`;
            const program = `${DROP_IN_IMPORTS} ${take.replaceAll("NAME", name)} const end = release; ${code}`;
            const { signal, errors } = await run(server.url, program);
            assert.notEqual(signal, null, errors);
            await eventually(async () => (await redis.keys(`*${name}`)).length === 0, `the release of ${what}`);
        }
    });
}

test("a connected drop-in writes its releases before the call returns, whoever calls it", async (t) => {
    const redis = new Redis(server.url);
    t.after(() => redis.disconnect());
    const takes = {
        redlock: "new Redlock([redis]).acquire([name], ttl)",
        "redlock with two resources": 'new Redlock([redis]).acquire([name, "+" + name], ttl)',
        redlock4: "new Redlock4([redis]).lock(name, ttl)",
        "a renewed mutex": "acquired(new Mutex(redis, name, { lockTimeout: ttl }))",
        "a semaphore": "acquired(new MultiSemaphore(redis, name, 3, 2, { lockTimeout: ttl }))",
    };
    for (const [what, take] of Object.entries(takes)) {
        const program = `${DROP_IN_IMPORTS}
            const acquired = (lock) => lock.acquire().then(() => lock), take = (name) => ${take}, locks = [];
            const release = (lock) => (lock.unlock ? lock.unlock() : lock.release());
            for (let at = 0; at < 50; at++) await release(await take("warms up"));
            for (const name of ["a", "b", "c"]) locks.push(await take(name + " written at once"));
            for (const lock of locks) release(lock);
            process.kill(process.pid, "SIGKILL");`;
        const { signal, errors } = await run(server.url, program);
        assert.equal(signal, "SIGKILL", errors);
        const isFree = async () => (await redis.keys("*written at once")).length === 0;
        await eventually(isFree, `the releases of ${what}`);
    }
});

test("all releases of a signal's listener are sent without waiting for a response", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const redis = new Redis(own.url);
    t.after(() => redis.disconnect());
    const program = `import { connect } from "fencelock";
        const client = await connect(undefined, ${JSON.stringify(PATIENT)}), leases = [];
        for (let at = 0; at < 20; at++) leases.push(await client.lock("frozen" + at, { ttl: ${LONG_TTL} }).acquire());
        await (await client.lock("loads the script").acquire()).release();
        setInterval(() => undefined, 1000);
        process.once("SIGTERM", () => {
            process.kill(${own.process.pid}, "SIGSTOP");
            for (const lease of leases) lease.release();
            process.kill(process.pid, "SIGKILL");
        });
        process.kill(process.pid, "SIGTERM");`;
    const { signal, errors } = await run(own.url, program).finally(() => own.process.kill("SIGCONT"));
    assert.equal(signal, "SIGKILL", errors);
    await eventually(async () => (await redis.keys("frozen*")).length === 0, "the releases");
});

test("a password that the server does not need causes a warning, and a wrong one an error", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const messages: string[] = [];
    setLog(({ message }) => messages.push(message));
    t.after(() => setLog(() => undefined));
    await Promise.all(shortWaits(redisAt(own.port, { password: "unused", db: 2 })));
    await eventually(() => messages.some((message) => /does not require a password/.test(message)), "the warning");
    assert.match(await own.command("EVAL \"redis.call('SELECT', 2) return redis.call('EXISTS', 'a')\" 0"), /^:1/);
    await assert.rejects(connect(`redis://:unused@127.0.0.1:${own.port}`), DeniedError);
    await own.command("CONFIG SET requirepass right");
    await assert.rejects(new Mutex(redisAt(own.port, { password: "wrong" }), "a").acquire(), DeniedError);
});

/** Returns the error of a call that has to fail. */
async function errorOf(call: () => unknown): Promise<Error> {
    try {
        await call();
    } catch (error) {
        return error as Error;
    }
    assert.fail("the call has succeeded");
}

test("the message of an error begins with that of the original", async (t) => {
    const redis = new Redis(server.url);
    t.after(() => redis.disconnect());
    await redis.mset("text", "theirs", "mutex:text", "theirs");
    const errorsOf = (five: string, four: string, semaphores: string) => {
        const [Five, Four] = [require(five), require(four)];
        const [redlock, old] = [new Five.default([redis], { retryCount: 0 }), new Four([redis], SHORT)];
        const mutex = (options: object) => new (require(semaphores).Mutex)(redis, "text", options);
        const calls = [0, Number.POSITIVE_INFINITY].flatMap((expiration) => [
            () => new Five.Lock(redlock, ["text"], "lost", [], expiration).extend(LONG_TTL),
            () => new Four.Lock(old, "text", "lost", expiration).extend(LONG_TTL),
        ]);
        calls.push(
            () => redlock.acquire(["text"], LONG_TTL),
            () => redlock.acquire(["text"], 0.5),
            () => redlock.using(["text"], LONG_TTL, {}),
            () => new Five.Lock(redlock, ["text"], "lost", [], 0).release(),
            () => old.lock("text", LONG_TTL),
            () => new Four.Lock(old, "text", "lost", 0).unlock(),
            () => mutex({ acquireAttemptsLimit: 1 }).acquire(),
            () => mutex({ identifier: "" }),
            () => mutex({ acquiredExternally: true }),
            () => mutex({ identifier: "a", externallyAcquiredIdentifier: "b" }),
        );
        return Promise.all(calls.map(async (call) => (await errorOf(call)).message));
    };
    const expected = await errorsOf("redlock", "redlock4", "redis-semaphore");
    const actual = await errorsOf("fencelock/redlock", "fencelock/redlock4", "fencelock/redis-semaphore");
    assert.deepEqual(
        actual.map((message, at) => message.slice(0, expected[at]?.length)),
        expected,
    );
});

test("a full server causes the original's class of error, which also passes as an UnavailableError", async (t) => {
    const own = await startServer("--maxmemory", "1");
    t.after(own.stop);
    const redis = new Redis(own.url, { enableOfflineQueue: false });
    t.after(() => redis.disconnect());
    await once(redis, "ready");
    const errorsOf = async (five: string, four: string, semaphores: string) => {
        const { Mutex, RedlockMutex } = require(semaphores);
        const redlock = new (require(five).default)([redis], { retryCount: 0 });
        const old = new (require(four))([redis], { retryCount: 0 });
        const emitted = Promise.all([once(redlock, "error"), once(old, "clientError")]);
        await assert.rejects(redlock.acquire(["a"], LONG_TTL), require(five).ExecutionError);
        await assert.rejects(old.lock("a", LONG_TTL), require(four).LockError);
        const timeout = await errorOf(() => new RedlockMutex([redis], "a", { acquireAttemptsLimit: 1 }).acquire());
        assert.ok(timeout instanceof require(semaphores).TimeoutError);
        assert.match(timeout.message, /^Acquire redlock-mutex mutex:a timeout/);
        const thrown = await errorOf(() => new Mutex(redis, "a", { acquireAttemptsLimit: 1 }).acquire());
        for (const error of [thrown, ...(await emitted).flat()]) {
            assert.ok(error instanceof require("ioredis").ReplyError, error);
            assert.match(error.message, /OOM command not allowed when used memory > 'maxmemory'\./);
        }
        return [timeout, thrown, ...(await emitted).flat()];
    };
    await errorsOf("redlock", "redlock4", "redis-semaphore");
    for (const error of await errorsOf("fencelock/redlock", "fencelock/redlock4", "fencelock/redis-semaphore")) {
        assert.ok(error instanceof UnavailableError && error instanceof FencelockError);
        assert.deepEqual([error.name, error.kind, error.retryable], ["UnavailableError", "unavailable", true]);
    }
});
