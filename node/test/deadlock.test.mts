import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { AcquireTimeoutError, connect, DistributedLock, type Lock, LockLostError, WouldDeadlockError } from "fencelock";
import { aborted, block, client, eventually, LONG_TTL, LONG_WAIT, run, serve, server } from "./server.mjs";

serve();
const outside = AsyncLocalStorage.snapshot();

const assertDeadlock = (waits: Promise<unknown>) =>
    assert.rejects(waits, (error) => {
        assert.ok(error instanceof WouldDeadlockError, String(error));
        assert.match(error.message, /using\(\).*would wait for itself/);
        return true;
    });

test("an acquire inside a using() of the same lock is refused at once", async () => {
    const other = await connect(`${server.url}?prefix=%61%3A`);
    const outer = client.lock("a:b");
    await outer.using(async () => {
        await pause(1);
        for (const lock of [outer, client.lock("a:b"), other.lock("b")]) {
            await assertDeadlock(lock.using(() => undefined));
            await assertDeadlock(lock.acquire());
            await assertDeadlock(lock.acquire({ timeout: LONG_WAIT }));
            // These two calls don't wait, so they can't deadlock.
            assert.equal(await lock.tryAcquire(), null);
            await assert.rejects(lock.acquire({ timeout: 0 }), AcquireTimeoutError);
        }
        await assertDeadlock(new DistributedLock("a:b", { client }).acquire());
        await client.lock("b").using(() => assertDeadlock(outer.acquire()));
    });
    await other.close();
});

test("a body may wait for other locks, and for its own if the lease can end without the body", async () => {
    const own = await connect(server.url, { prefix: "p:" });
    const nested = (outer: Lock, inner: Lock) => outer.using(() => inner.using(() => "inside"));
    assert.equal(await nested(client.lock("c"), client.lock("d")), "inside");
    assert.equal(await nested(client.lock("c"), own.lock("c")), "inside");
    for (const options of [
        { ttl: 500, renew: false },
        { ttl: 500, maxHold: 600 },
    ]) {
        let inside: Promise<string> | undefined;
        const outer = client.lock("c", options).using(({ signal }) => {
            inside = client.lock("c").using(() => "inside");
            return aborted(signal);
        });
        await assert.rejects(outer, { name: "LockLostError" });
        assert.equal(await inside, "inside");
    }
    await client.lock("c").using(async (lease) => {
        await lease.release();
        await client.lock("c").using(() => undefined);
    });
    await own.close();
});

test("an acquire that the body starts but does not await is no deadlock", async () => {
    const lock = client.lock("e");
    const started: Promise<unknown>[] = [];
    await lock.using(async () => {
        started.push(outside(() => lock.using(() => "outside")));
        started.push(lock.using(() => "inside, not awaited"));
        started.push(pause(100).then(() => lock.using(() => "later")));
    });
    assert.deepEqual(await Promise.all(started), ["outside", "inside, not awaited", "later"]);
});

test("a job that a queue starts in a body's context waits for the lock", async () => {
    const lock = client.lock("q");
    const jobs: (() => Promise<unknown>)[] = [];
    let busy = false;
    const next = () => {
        const job = busy ? undefined : jobs.shift();
        busy ||= job !== undefined;
        job?.().finally(() => {
            busy = false;
            next();
        });
    };
    const add = <T,>(work: () => Promise<T>) =>
        new Promise<T>((done, fail) => {
            jobs.push(() => work().then(done, fail));
            next();
        });
    let second: Promise<string> | undefined;
    await lock.using(async () => {
        void add(() => pause(5));
        // The queue starts the second job when the first one ends, and so in this body's context.
        second = outside(() => add(() => lock.using({ timeout: LONG_WAIT }, () => "second")));
        await pause(50);
    });
    assert.equal(await second, "second");
});

test("a deadlock is found if the call is awaited later, or together with others", async () => {
    await client.lock("l").using(async () => {
        const call = client.lock("l").acquire();
        await pause(1);
        await assertDeadlock(call);
        await assertDeadlock(Promise.all([pause(1), client.lock("l").using(() => undefined)]));
        await assertDeadlock(client.lockAll([client.lock("m"), client.lock("l")]).acquire());
        await assertDeadlock(client.lock("m").using(() => client.lock("l").acquire()));
    });
});

test("a nested wait is refused for a lock that lingers, and for a semaphore without room", async () => {
    for (const options of [{ linger: 20 }, { slots: 1 }]) {
        const lock = client.lock(`kinds:${Object.keys(options)}`, { ttl: LONG_TTL, ...options });
        await lock.using(() => assertDeadlock(lock.using(() => undefined)));
        assert.equal(await lock.using(() => "free"), "free");
    }
});

test("callers that no holder awaits are served in order, also inside the using() of another lock", async () => {
    const lock = client.lock("unrelated", { ttl: LONG_TTL });
    const letGo = new EventEmitter();
    const holder = lock.using(() => once(letGo, "now"));
    await eventually(() => letGo.listenerCount("now") === 1, "the holder");
    const served: number[] = [];
    const waiters = [0, 1, 2].map((turn) => lock.using(() => served.push(turn)));
    await eventually(async () => (await client.inspect("unrelated")).waiters > 0, "the queued waiters");
    waiters.push(client.lock("unrelated:outer", { ttl: LONG_TTL }).using(() => lock.using(() => served.push(3))));
    // This timer fires after the waiters' first repeated check.
    await pause(50);
    letGo.emit("now");
    await Promise.all([holder, ...waiters]);
    assert.deepEqual(served, [0, 1, 2, 3]);
});

test("a body of another copy of the package is not taken for one of this copy", async () => {
    const program = `import { createRequire } from "node:module";
        const require = createRequire(process.cwd() + "/");
        const first = await require("fencelock").connect();
        for (const file of Object.keys(require.cache)) if (file.endsWith(".js")) delete require.cache[file];
        const second = await require("fencelock").connect();
        await new Promise((held) => second.lock("b", { ttl: ${LONG_TTL} }).using(() => new Promise(held)));
        const outer = first.lock("a", { ttl: ${LONG_TTL} });
        const waited = outer.using(() => second.lock("b").acquire({ timeout: 30 }));
        console.log(await waited.catch((error) => error.name));`;
    const result = await run("memory:", program);
    assert.equal(result.output, "AcquireTimeoutError\n", result.errors);
});

test("a deadlock error is also an AcquireTimeoutError if the wait had a timeout", async () => {
    await client.lock("t").using(async () => {
        const limited = await client
            .lock("t")
            .acquire({ timeout: LONG_WAIT })
            .catch((error) => error);
        assert.ok(limited instanceof WouldDeadlockError && limited instanceof AcquireTimeoutError);
        const unlimited = await client
            .lock("t")
            .acquire()
            .catch((error) => error);
        assert.ok(unlimited instanceof WouldDeadlockError && !(unlimited instanceof AcquireTimeoutError));
    });
});

test("a body that throws while its lease is lost gives a LockLostError, with its own error only as the cause", async () => {
    class OrderError extends Error {
        status = 404;
    }
    const late = client.lock("o", { ttl: 500, renew: false }).using(async () => {
        // Block the event loop for longer than the lease lasts.
        block(550);
        throw new OrderError("no such order");
    });
    const error = await late.catch((thrown) => thrown);
    assert.ok(!(error instanceof OrderError) && !("status" in error));
    assert.ok(error instanceof LockLostError && error.cause instanceof OrderError);
    assert.deepEqual([error.lock, error.reason], ["o", "expired"]);
});

test("inspect returns the first holder and the list of holders", async () => {
    await client.lock("i", { label: "billing" }).using(async () => {
        const { holder, holders } = await client.inspect("i");
        assert.equal(holder?.label, "billing");
        assert.deepEqual(holders, [holder]);
    });
    assert.equal((await client.inspect("i")).holder, null);
});

test("a reader may acquire again, unless a writer is waiting", async () => {
    const reading = client.lock("r", { shared: true });
    let writing: Promise<string> | undefined;
    await reading.using(() =>
        reading.using(async () => {
            writing = outside(() => client.lock("r").using(() => "written"));
            while ((await client.inspect("r")).waiters === 0);
            await assertDeadlock(reading.acquire());
        }),
    );
    assert.equal(await writing, "written");
});

test("the search for nesting reads a limited number of callers", async () => {
    const lock = client.lock("deep");
    const nest = async (depth: number): Promise<unknown> => {
        await undefined;
        return await (depth === 0 ? lock.acquire({ signal: AbortSignal.timeout(1) }) : nest(depth - 1));
    };
    await lock.using(async () => {
        await assertDeadlock(nest(150));
        await assert.rejects(nest(2000), (error) => !(error instanceof WouldDeadlockError));
    });
});
