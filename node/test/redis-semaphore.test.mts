// Tests the drop-in for redis-semaphore, also together with the real library.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client, setLog } from "fencelock";
import { LostLockError, MultiSemaphore, Mutex, RedlockMutex, Semaphore, TimeoutError } from "fencelock/redis-semaphore";
import { Redis } from "ioredis";
import * as old from "redis-semaphore";
import { client, eventually, LONG_TTL, LONG_WAIT, run, serve, server } from "./server.mjs";

const ONCE = { acquireAttemptsLimit: 1, lockTimeout: LONG_TTL };
const LONG_TIMEOUT = { acquireTimeout: LONG_WAIT, lockTimeout: LONG_TTL };

serve();
let redis: Redis;

before(async () => {
    await eventually(() => server, "the server's start");
    redis = new Redis(server.url);
    setLog(() => undefined);
});

after(() => redis.disconnect());

const holders = async (key: string) => (await client.inspect(key)).holders.length;

test("old and new mutexes exclude each other", async () => {
    const [theirs, ours] = [new old.Mutex(redis, "a", ONCE), new Mutex(redis, "a", ONCE)];
    await theirs.acquire();
    await assert.rejects(
        ours.acquire(),
        (error) => error instanceof TimeoutError && /mutex mutex:a/.test(error.message),
    );
    await theirs.release();
    await ours.acquire();
    assert.deepEqual([ours.isAcquired, await theirs.tryAcquire()], [true, false]);
    assert.equal(await redis.get("mutex:a"), ours.identifier);
    assert.equal(ours.fence, (await client.inspect("mutex:a")).holder?.fence);
    await ours[Symbol.asyncDispose]();
    assert.deepEqual([ours.isAcquired, await redis.exists("mutex:a")], [false, 0]);
    await ours.release();
});

test("old and new semaphores never have holders together", async () => {
    const theirs = () => new old.Semaphore(redis, "b", 5, ONCE);
    const first = theirs();
    await first.acquire();
    await assert.rejects(new Semaphore(redis, "b", 5, LONG_TIMEOUT).acquire(), /WRONGTYPE/);
    await assert.rejects(new MultiSemaphore(redis, "b", 5, 2, LONG_TIMEOUT).acquire(), /WRONGTYPE/);
    assert.deepEqual(await redis.zrange("semaphore:b", "0", "-1"), [first.identifier]);
    await first.release();
    for (const _ of ["one holder", "two holders"]) {
        await new Semaphore(redis, "b", 5, ONCE).acquire();
        await assert.rejects(theirs().acquire(), /WRONGTYPE/);
    }
});

test("a semaphore has no more holders than its limit, also with several permits", async () => {
    let [used, most] = [0, 0];
    const work = async (permits: number) => {
        await using semaphore = new MultiSemaphore(redis, "c", 4, permits, LONG_TIMEOUT);
        await semaphore.acquire();
        used += permits;
        most = Math.max(most, used);
        await redis.ping();
        used -= permits;
    };
    await Promise.all([3, 3, 1, 2, 4, 2, 1, 3, 2, 3].map(work));
    assert.equal(most, 4);
    await using two = new MultiSemaphore(redis, "c", 4, 2, ONCE);
    await two.acquire();
    assert.equal(await new MultiSemaphore(redis, "c", 4, 3, ONCE).tryAcquire(), false);
    await eventually(async () => (await holders("semaphore:c")) === 2, "the release of the other permits");
});

test("a failed attempt for several permits leaves them to the next one", async () => {
    for (const options of [ONCE, { ...ONCE, lockTimeout: 5000 }, { ...ONCE, refreshInterval: 0 }]) {
        await using one = new Semaphore(redis, "q", 3, options);
        await one.acquire();
        for (let round = 0; round < 30; round++) {
            assert.equal(await new MultiSemaphore(redis, "q", 3, 3, options).tryAcquire(), false);
            await using two = new MultiSemaphore(redis, "q", 3, 2, options);
            assert.equal(await two.tryAcquire(), true);
        }
    }
});

test("a holder may have more than 100 permits", async () => {
    await using many = new MultiSemaphore(redis, "r", 200, 150, ONCE);
    await many.acquire();
    assert.equal(await new MultiSemaphore(redis, "r", 200, 51, ONCE).tryAcquire(), false);
});

test("the number of requests does not grow with the permits", async () => {
    const scriptCalls = async () => {
        const counts = (await redis.info("commandstats")).matchAll(/^cmdstat_eval(?:sha)?:calls=(\d+)/gm);
        return [...counts].reduce((sum, [, calls]) => sum + Number(calls), 0);
    };
    for (const options of [ONCE, LONG_TIMEOUT, { ...LONG_TIMEOUT, refreshInterval: 0 }]) {
        const before = await scriptCalls();
        const many = new MultiSemaphore(redis, "many", 200, 200, options);
        await many.acquire();
        await many.release();
        // Four calls are enough. A login calls scripts too, and the client resends a request if the server stalls.
        const calls = (await scriptCalls()) - before;
        assert.ok(calls < 50, `${calls} calls of scripts`);
    }
});

test("a wait for more permits than the limit does not block others", async () => {
    const abort = new AbortController();
    const impossible = new MultiSemaphore(redis, "s", 2, 3, LONG_TIMEOUT).acquire(abort.signal);
    assert.equal(
        await new MultiSemaphore(redis, "s", 2, 3, {
            acquireTimeout: 100,
        }).tryAcquire(),
        false,
    );
    await using both = new MultiSemaphore(redis, "s", 2, 2, ONCE);
    assert.equal(await both.tryAcquire(), true);
    abort.abort(new RangeError("enough"));
    await assert.rejects(impossible, RangeError);
});

test("tasks may share a mutex, and a signal ends a wait", async () => {
    const mutex = new Mutex(redis, "d", { ...LONG_TIMEOUT, identifier: "billing" });
    await mutex.acquire();
    assert.deepEqual([mutex.identifier, (await client.inspect("mutex:d")).holder?.label], ["billing", "billing"]);
    await assert.rejects(mutex.acquire(AbortSignal.timeout(5)), { name: "TimeoutError", message: /aborted/ });
    await Promise.all([mutex.acquire(), mutex.release()]);
    assert.ok(mutex.isAcquired);
    await mutex.release();
    assert.equal(await holders("mutex:d"), 0);
});

test("a loss calls onLockLost once", async () => {
    const received: unknown[] = [];
    const mutex = new Mutex(redis, "e", {
        ...ONCE,
        onLockLost(error) {
            received.push(this, this.isAcquired, error instanceof LostLockError);
        },
    });
    await mutex.acquire();
    await client.forceRelease("mutex:e");
    await eventually(() => received.length > 0, "the call");
    await mutex.release();
    await setImmediate();
    assert.deepEqual(received, [mutex, false, true]);
});

test("a dropped mutex is renewed, a fixed expiry outlasts the process, and a loss ends the program", async () => {
    const program = `import { connect } from "fencelock";
        import { Mutex } from "fencelock/redis-semaphore";
        const client = await connect();
        await new Mutex(client, "f", { refreshInterval: 0, lockTimeout: ${LONG_TTL} }).acquire();
        await new Mutex(client, "g").acquire();
        for (let round = 0; round < 3; round++) {
            await client.inspect("mutex:g");
            gc();
        }
        await client.forceRelease("mutex:g");
        setTimeout(() => undefined, ${LONG_WAIT});`;
    const { code, errors } = await run(server.url, program, "--expose-gc");
    assert.match(errors, /Lost mutex for key mutex:g/);
    assert.deepEqual([code, await redis.exists("mutex:f")], [1, 1]);
});

test("the end of the process, or of a client, ends a renewed lock without an error", async () => {
    const program = `import { connect } from "fencelock";
        import { Mutex } from "fencelock/redis-semaphore";
        const [closed, open] = [await connect(), await connect()];
        await new Mutex(closed, "l").acquire();
        await closed.close();
        await new Mutex(open, "l", { lockTimeout: ${LONG_TTL}, onLockLost: console.log }).acquire();`;
    const { code, output, errors } = await run(server.url, program);
    assert.deepEqual([code, output, errors], [0, "", ""]);
    // Only the native module knows that no write of the program can follow.
    if (process.env.FENCELOCK_MODULE === "wasm") assert.ok((await redis.pttl("mutex:l")) > 0);
    else await eventually(async () => (await redis.exists("mutex:l")) === 0, "the release");
});

test("after stopRefresh the lock expires, or is released", async () => {
    const [short, long] = [new Mutex(redis, "h", { lockTimeout: 1000 }), new Semaphore(redis, "h", 2, ONCE)];
    for (const lock of [short, long]) {
        await lock.acquire();
        lock.stopRefresh();
    }
    assert.ok(long.isAcquired);
    await long.release();
    assert.equal(await holders("semaphore:h"), 0);
    await eventually(async () => (await redis.exists("mutex:h")) === 0, "the expiry");
    assert.equal(short.isAcquired, false);
});

test("another object takes a lock over by its identifier", async () => {
    const kinds = [
        (options: object) => new Mutex(redis, "i", options),
        (options: object) => new MultiSemaphore(redis, "i", 3, 2, options),
    ];
    for (const make of kinds) {
        const first = make({ refreshInterval: 0, lockTimeout: LONG_TTL });
        await first.acquire();
        const external = { identifier: first.identifier, acquiredExternally: true };
        const second = make(external);
        await second.acquire();
        assert.deepEqual([second.isAcquired, await make(ONCE).tryAcquire()], [true, false]);
        await second.release();
        assert.equal(await make(external).tryAcquire(), false);
        assert.equal((await holders("mutex:i")) + (await holders("semaphore:i")), 0);
    }
});

test("a lock that was taken over is renewed until it is lost", async () => {
    const first = new Mutex(redis, "j", { refreshInterval: 0, lockTimeout: LONG_TTL });
    await first.acquire();
    const lost = new Promise((onLockLost) => {
        const options = {
            externallyAcquiredIdentifier: first.identifier,
            lockTimeout: LONG_TTL,
            refreshInterval: 20,
            onLockLost,
        };
        new Mutex(redis, "j", options).acquire().then(() => redis.del("mutex:j"));
    });
    assert.ok((await lost) instanceof LostLockError);
});

test("an identifier that is given or read before the acquire is the key's value", async () => {
    for (const options of [{ identifier: "job,17" }, { identifierSuffix: "host" }, {}]) {
        const first = new Mutex(redis, "m", { ...ONCE, ...options });
        const external = { ...ONCE, identifier: first.identifier, acquiredExternally: true } as const;
        await first.acquire();
        assert.deepEqual([await redis.get("mutex:m"), first.identifier], [external.identifier, external.identifier]);
        assert.equal(await new Mutex(redis, "m", { ...ONCE, identifier: first.identifier }).tryAcquire(), false);
        first.stopRefresh();
        const [theirs, ours] = [new old.Mutex(redis, "m", external), new Mutex(redis, "m", external)];
        await theirs.acquire();
        theirs.stopRefresh();
        await ours.acquire();
        await ours.release();
        assert.equal(await redis.exists("mutex:m"), 0);
    }
});

test("a mutex with a chosen identifier or a very long time is refreshed until it is lost", async () => {
    for (const options of [{ identifier: "mine", lockTimeout: LONG_TTL }, { lockTimeout: 25 * 3_600_000 }]) {
        let loss: unknown;
        const onLockLost = (error: Error) => {
            loss = error;
        };
        await new Mutex(redis, "n", { ...options, refreshInterval: 20, onLockLost }).acquire();
        assert.ok((await redis.pttl("mutex:n")) > options.lockTimeout / 2);
        await redis.pexpire("mutex:n", LONG_TTL / 4);
        await eventually(async () => (await redis.pttl("mutex:n")) > LONG_TTL / 4, "a refresh");
        await redis.del("mutex:n");
        await eventually(() => loss instanceof LostLockError, "the loss");
    }
});

test("a subclass may change the key", async () => {
    class Unprefixed extends Mutex {
        protected override _key = "o";
    }
    await using mutex = new Unprefixed(redis, "o");
    await mutex.acquire();
    assert.equal(await redis.exists("o"), 1);
});

test("all permits without refresh have their full time after a wait", async () => {
    const options = { ...LONG_TIMEOUT, refreshInterval: 0 };
    const [holder, waiter] = [new Semaphore(redis, "p", 2, options), new MultiSemaphore(redis, "p", 2, 2, options)];
    await holder.acquire();
    const waiting = waiter.acquire();
    await eventually(async () => (await client.inspect("semaphore:p")).waiters > 0, "the wait");
    const left = async () => (await client.inspect("semaphore:p")).holders.map(({ remaining }) => remaining ?? 0);
    await eventually(async () => Math.max(...(await left())) < LONG_TTL - 300, "the first permit's aging");
    const released = performance.now();
    await holder.release();
    await waiting;
    assert.ok(Math.min(...(await left())) > LONG_TTL - (performance.now() - released) - 100);
    await waiter.release();
    assert.equal(await holders("semaphore:p"), 0);
});

test("unsafe and unsupported arguments are refused", async () => {
    assert.throws(() => new RedlockMutex([redis, redis, redis], "k"), /not a majority/);
    assert.throws(
        () => new Semaphore(redis, "k", 2, { identifier: "mine", acquiredExternally: true }),
        /its own locks/,
    );
    assert.throws(() => new Semaphore(redis, "k", 0), /"limit" is required/);
    await assert.rejects(new Semaphore(redis, "k", 2000).acquire(), { name: "InvalidArgumentError" });
    class Own extends Mutex {
        _acquire = async () => true;
    }
    await assert.rejects(new Own(redis, "k").acquire(), /never calls _acquire/);
    await using one = new RedlockMutex([redis], "k");
    assert.ok(await one.tryAcquire());
});

test("a lock without refresh has its full time after a wait, and a failed release can be repeated", async (t) => {
    const options = { acquireTimeout: LONG_WAIT, lockTimeout: 3_600_000, refreshInterval: 0 };
    const [holder, waiter] = [new Mutex(redis, "long", options), new Mutex(redis, "long", options)];
    await holder.acquire();
    const waiting = waiter.acquire();
    await eventually(async () => (await client.inspect("mutex:long")).waiters > 0, "the wait");
    await holder.release();
    await waiting;
    assert.ok(waiter.isAcquired && (await redis.ttl("mutex:long")) > 3000);
    await redis.acl("SETUSER", "default", "-evalsha", "-eval");
    // A refusal is no outage. The time for which an outage is retried is raised beyond the hang limit.
    const internals = Client.prototype as unknown as { tokenAction(...args: unknown[]): unknown };
    const { tokenAction } = internals;
    const { mock } = t.mock.method(internals, "tokenAction", function (this: Client, ...args: unknown[]) {
        return tokenAction.apply(this, args.with(-1, LONG_WAIT));
    });
    await assert.rejects(waiter.release()).finally(() => redis.acl("SETUSER", "default", "+@all"));
    assert.equal(mock.callCount(), 1);
    await waiter.release();
    assert.equal(await holders("mutex:long"), 0);
});
