// Tests which lease release() ends when many functions share one DistributedLock. See `lib/scopes/steps.ts`.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { EventEmitter, once } from "node:events";
import { type AddressInfo, createServer, connect as dial } from "node:net";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { AcquireCancelledError, AcquireTimeoutError, DistributedLock, NotHeldError } from "fencelock";
import { client, eventually, LONG_TTL, LONG_WAIT, memory, RENEWED_TTL, run, serve } from "./server.mjs";

serve();

const isFree = async (name: string, on = client) => (await on.inspect(name)).holders.length === 0;

/** Acquires after an `await`, so that the step is not visible to the caller. */
async function inner(lock: DistributedLock): Promise<void> {
    await pause(1);
    await lock.acquire();
}

/** Acquires and releases once, so that the caller's context has a finished step. */
async function round(lock: DistributedLock): Promise<void> {
    await lock.acquire();
    await lock.release();
}

test("a caller releases what an awaited function acquired, in every round", async () => {
    const lock = new DistributedLock("a", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    for (const earlier of [() => {}, () => round(lock), () => inner(lock).then(() => lock.release())]) {
        await earlier();
        await inner(lock);
        assert.ok(lock.lease?.isHeld());
        assert.equal(await lock.release(), true);
        assert.ok(await isFree("a"));
        await assert.rejects(lock.release(), NotHeldError);
    }
});

test("a caller releases what an awaited function acquired on a retry", async () => {
    const lock = new DistributedLock("b", { client: memory, timeout: 20 });
    const persistent = async () => {
        for (;;) {
            try {
                return await lock.acquire();
            } catch (error) {
                assert.ok(error instanceof AcquireTimeoutError);
            }
        }
    };
    for (let round = 0; round < 2; round++) {
        const holder = await memory.lock("b", { ttl: 200, renew: false }).acquire();
        await persistent();
        assert.equal(holder.isHeld(), false);
        assert.equal(await lock.release(), true);
    }
});

/** Runs two functions with one object: one holds the lock, and the other times out and still calls `release()`. */
async function assertFailedCallerFreesNothing(
    name: string,
    acquire: typeof inner,
    beforeRelease: () => Promise<unknown>,
): Promise<void> {
    const lock = new DistributedLock(name, { client: memory, timeout: 30 });
    await round(lock);
    const letGo = new EventEmitter();
    const holds = async () => {
        await acquire(lock);
        await new Promise((resolve) => letGo.once("now", resolve));
        return lock.release();
    };
    const other = async () => {
        try {
            await acquire(lock);
        } catch (error) {
            assert.ok(error instanceof AcquireTimeoutError);
            await beforeRelease();
        } finally {
            await assert.rejects(lock.release(), NotHeldError);
        }
    };
    const first = holds();
    await eventually(() => letGo.listenerCount("now") === 1, "the holder");
    await other();
    assert.equal(await isFree(name, memory), false);
    letGo.emit("now");
    assert.equal(await first, true);
}

test("a release after a timeout does not free another function's lock", async () => {
    await assertFailedCallerFreesNothing(
        "c",
        (lock) => lock.acquire().then(() => undefined),
        async () => pause(20),
    );
});

test("a release by the caller of a function that timed out does not free another function's lock", async () => {
    await assertFailedCallerFreesNothing("d", inner, async () => undefined);
});

test("a late second release does not free what a parallel function acquired", async () => {
    const lock = new DistributedLock("e", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    await round(lock);
    const second = new EventEmitter();
    const twice = async () => {
        await pause(1);
        await lock.acquire();
        await lock.release();
        await new Promise((resolve) => second.once("now", resolve));
        await assert.rejects(lock.release(), NotHeldError);
    };
    const late = twice();
    await eventually(() => second.listenerCount("now") === 1, "the first release");
    const beside = async () => {
        await inner(lock);
        second.emit("now");
        await late;
        assert.equal(await lock.release(), true);
    };
    await beside();
});

test("a release by a function that acquired nothing does not free another function's lock", async () => {
    const lock = new DistributedLock("k", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    const outside = AsyncLocalStorage.snapshot();
    await round(lock);
    let inside = 0;
    const section = async () => {
        await lock.acquire();
        inside += 1;
        assert.equal(inside, 1);
        await Promise.all([
            assert.rejects(
                outside(() => lock.release()),
                NotHeldError,
            ),
            pause(5),
        ]);
        inside -= 1;
        return lock.release();
    };
    const sections = Promise.all([1, 2, 3, 4].map(section));
    await pause(3);
    await assert.rejects(lock.release(), NotHeldError);
    assert.deepEqual(await sections, Array(4).fill(true));
});

test("a function whose lease was released by another does not free the next holder's lock", async () => {
    const lock = new DistributedLock("l", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    const outside = AsyncLocalStorage.snapshot();
    const go = new EventEmitter();
    const section = async (name: string) => {
        await lock.acquire();
        go.emit(`${name} holds`);
        await once(go, `${name} ends`);
        return lock.release();
    };
    const start = async (name: string) => {
        const holds = once(go, `${name} holds`);
        const ended = outside(section, name);
        return { holds, ended };
    };
    const first = await start("first");
    await first.holds;
    // No function has released its own lease yet, so an unrelated function may release.
    assert.equal(await outside(() => lock.release()), true);
    const second = await start("second");
    await second.holds;
    go.emit("first ends");
    await assert.rejects(first.ended, NotHeldError);
    await assert.rejects(
        outside(() => lock.release()),
        /another function acquired it/,
    );
    go.emit("second ends");
    assert.equal(await second.ended, true);
});

test("a failed nested acquire does not hide the lease of the enclosing function", async () => {
    const lock = new DistributedLock("m", { client: memory, timeout: 30 });
    const failed = (error: Error) => {
        assert.ok(error instanceof NotHeldError);
        assert.ok(error.cause instanceof AcquireTimeoutError);
        assert.match(error.message, /acquire\(\) failed: .*not acquired in/);
        return true;
    };
    const ways = [
        () => lock.acquire(),
        async () => {
            try {
                await lock.acquire();
            } finally {
                await assert.rejects(lock.release(), failed);
            }
        },
        () => lock.acquire().finally(() => assert.rejects(lock.release(), failed)),
        () => {
            const both = [lock.acquire(), lock.acquire()];
            // Wait for both to fail. Otherwise the slower call would get the lock at the release.
            return Promise.all(both).finally(() => Promise.allSettled(both));
        },
    ];
    for (const inner of ways) {
        await lock.acquire();
        await assert.rejects(inner(), AcquireTimeoutError);
        assert.ok(lock.lease?.isHeld());
        assert.equal(await lock.release(), true);
        assert.ok(await isFree("m", memory));
    }
});

test("a lease that no function can release any more is logged, and expires at the next wait", async () => {
    const program = `import { DistributedLock, setLog } from "fencelock";
        import { setTimeout as pause } from "node:timers/promises";
        let warning;
        setLog(({ message }) => (warning ??= message));
        const lock = new DistributedLock("p", { ttl: ${RENEWED_TTL}, timeout: 500 });
        const section = async () => {
            await lock.acquire();
            await pause(1);
            try {
                await lock.acquire();
            } finally {
                await lock.release();
            }
        };
        const refused = await new Promise((resolve) => setTimeout(() => section().catch(resolve), 1));
        console.log(refused.name);
        while (warning === undefined) await pause(1, gc());
        console.log(warning);
        console.log(await new DistributedLock("p", { timeout: ${LONG_WAIT} }).acquire());`;
    const result = await run("memory:", program, "--expose-gc");
    assert.match(result.output, /^NotHeldError\n.*discarded.*\ntrue\n$/s, result.errors);
});

test("a holder may start the next acquire before it releases", async () => {
    const lock = new DistributedLock("n", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    const section = async (left: number): Promise<boolean[]> => {
        await lock.acquire();
        await pause(1);
        const next = left > 0 ? section(left - 1) : [];
        return [await lock.release(), ...(await next)];
    };
    assert.deepEqual(await section(3), Array(4).fill(true));
});

test("an acquire that was not awaited before the release does not keep the lock", async () => {
    const lock = new DistributedLock("o", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    const careless = async () => {
        lock.acquire();
        await lock.release();
    };
    const holder = await client.lock("o").acquire();
    await assert.rejects(careless(), /acquire\(\) is still waiting; await it/);
    await holder.release();
    await eventually(() => isFree("o"), "the late lock's release");
    // Awaiting the acquire after the release must not report success.
    const late = lock.acquire();
    await assert.rejects(lock.release(), NotHeldError);
    await assert.rejects(late, AcquireCancelledError);
});

test("functions that are started without being awaited each release their own lease", async () => {
    const lock = new DistributedLock("f", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    let inside = 0;
    const section = async () => {
        await lock.acquire();
        inside += 1;
        assert.equal(inside, 1);
        await pause(3);
        inside -= 1;
        return lock.release();
    };
    const started: Promise<boolean>[] = [];
    for (let i = 0; i < 10; i++) {
        started.push(section());
        await pause(i % 4);
    }
    assert.deepEqual(await Promise.all(started), Array(10).fill(true));
    assert.ok(await isFree("f"));
});

test("under contention, each holder releases its lease, and a failed caller frees nothing", async () => {
    const acquireWithRetries = async (lock: DistributedLock) => {
        for (let left = 2; ; left--) {
            try {
                return await lock.acquire();
            } catch (error) {
                if (left === 0) {
                    throw error;
                }
            }
        }
    };
    const ways = [(lock: DistributedLock) => lock.acquire(), inner, acquireWithRetries];
    for (const [number, acquire] of ways.entries()) {
        const lock = new DistributedLock(`many:${number}`, { client: memory, timeout: 25 });
        const count = { inside: 0, got: 0, failed: 0 };
        const section = async (turn: number) => {
            let got = false;
            try {
                await acquire(lock);
                got = true;
                count.got += 1;
                count.inside += 1;
                assert.equal(count.inside, 1);
                await eventually(() => count.failed > 0, "the first timeout");
                await pause(turn % 7);
                assert.ok(lock.lease?.isHeld());
            } catch (error) {
                assert.ok(error instanceof AcquireTimeoutError, String(error));
                count.failed += 1;
            } finally {
                count.inside -= Number(got);
                await (got ? lock.release() : assert.rejects(lock.release(), NotHeldError));
            }
        };
        const sections: Promise<void>[] = [];
        for (let turn = 0; turn < 40; turn++) {
            sections.push(section(turn));
            await pause(turn % 3);
        }
        await Promise.all(sections);
        assert.ok(count.got > 0 && count.failed > 0, JSON.stringify(count));
        assert.ok(await isFree(lock.name, memory));
    }
});

test("one event's handler releases what another acquired, on any connection", async () => {
    const lock = new DistributedLock("g", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    const service = createServer((socket) => {
        socket.on("data", async (data) => {
            // No `await` before the call, so that the step is taken in the socket's own context.
            const done = String(data) === "acquire" ? lock.acquire() : lock.release();
            socket.write(
                await done.then(
                    () => "ok",
                    (error) => error.name,
                ),
            );
        });
    }).listen(0, "127.0.0.1");
    await eventually(() => service.listening, "the service");
    const connections = [0, 1].map(() => dial((service.address() as AddressInfo).port, "127.0.0.1"));
    const request = async (which: number, what: string) => {
        const socket = connections[which];
        socket?.write(what);
        return new Promise((resolve) => socket?.once("data", (data) => resolve(String(data))));
    };
    for (const [acquires, releases] of [
        [0, 1],
        [1, 0],
        [0, 0],
        [1, 0],
    ] as const) {
        assert.equal(await request(acquires, "acquire"), "ok");
        assert.equal(await request(releases, "release"), "ok");
        assert.ok(await isFree("g"));
    }
    for (const socket of connections) {
        socket.destroy();
    }
    service.close();
});

test("the timeout of a function that waited for itself says so", async () => {
    const outer = new DistributedLock("i", { client: memory });
    await outer.acquire();
    const nested = new DistributedLock("i", { client: memory, timeout: 30 }).acquire();
    await assert.rejects(nested, (error) => {
        assert.ok(error instanceof AcquireTimeoutError);
        assert.match(error.stack ?? "", /an earlier acquire\(\) of this process holds the lock/);
        return true;
    });
    await outer.release();
});

test("a lock for each order does not slow the process down", async (t) => {
    // Each storage slows down every promise, and each acquire copies the stored steps.
    const { mock } = t.mock.method(AsyncLocalStorage.prototype, "enterWith");
    for (let order = 0; order < 100; order++) {
        await round(new DistributedLock(`order:${order}`, { client }));
    }
    assert.equal(new Set(mock.calls.map((call) => call.this)).size, 1);
    assert.equal(Math.max(...mock.calls.map(({ arguments: [steps] }) => steps.size)), 32);
});
