import assert from "node:assert/strict";
import { PassThrough, Readable, Writable } from "node:stream";
import { test } from "node:test";
import {
    AcquireTimeoutError,
    type Client,
    ClosedError,
    connect,
    type Lease,
    LockLostError,
    NotHeldError,
    setLog,
    UnavailableError,
} from "fencelock";
import {
    aborted,
    block,
    client,
    closedPort,
    eventually,
    HANG_LIMIT,
    LONG_TTL,
    LONG_WAIT,
    memory,
    onAbort,
    PATIENT,
    runBlocking,
    serve,
    server,
    startServer,
} from "./server.mjs";

serve();

const waiters = async (name: string) => (await client.inspect(name)).waiters;
const isFree = async (name: string) => (await client.inspect(name)).holders.length === 0;

test("a lease reports its state, and its release frees the lock", async () => {
    const lock = client.lock("a", { ttl: LONG_TTL, label: "me" });
    const lease = await lock.acquire();
    assert.equal(lease.name, "a");
    assert.equal(lease.lock, lock);
    assert.ok(Number.isSafeInteger(lease.fence) && lease.fence > 0);
    assert.ok(lease.isHeld());
    assert.ok(lease.remaining() > HANG_LIMIT && lease.remaining() <= LONG_TTL, `${lease.remaining()}`);
    lease.check();
    const { holders } = await client.inspect("a");
    assert.deepEqual(
        holders.map(({ label, fence }) => [label, fence]),
        [["me", lease.fence]],
    );
    assert.equal(await lock.tryAcquire(), null);
    await lease.renew();
    await lease.release();
    assert.equal(lease.isHeld(), false);
    assert.equal(lease.remaining(), 0);
    assert.throws(() => lease.check(), NotHeldError);
    await assert.rejects(lease.release(), NotHeldError);
    await assert.rejects(lease.renew(), NotHeldError);
    assert.deepEqual([lease.lostReason(), lease.signal.aborted], [null, false]);
    assert.ok(await isFree("a"));
    const next = await lock.tryAcquire();
    assert.ok(next && next.fence > lease.fence);
    await next.release();
});

test("a wait ends at its timeout", async () => {
    const lease = await memory.lock("b").acquire();
    await assert.rejects(memory.lock("b").acquire({ timeout: 20 }), (error) => {
        assert.ok(error instanceof AcquireTimeoutError);
        assert.equal(error.code, "ERR_FENCELOCK_ACQUIRE_TIMEOUT");
        assert.equal(error.lock, "b");
        assert.match(error.message, /"b"/);
        assert.ok(error.retryable);
        return true;
    });
    await assert.rejects(memory.lock("b").acquire({ timeout: 0 }), AcquireTimeoutError);
    await lease.release();
});

test("waiters are served in the order they came", async () => {
    const lock = client.lock("c");
    const first = await lock.acquire();
    const order: number[] = [];
    const waiting = [];
    for (const number of [1, 2, 3]) {
        const served = async (lease: Lease) => {
            order.push(number);
            await lease.release();
        };
        waiting.push(lock.acquire().then(served));
        await eventually(async () => (await waiters("c")) === number, "the queued waiter");
    }
    await first.release();
    await Promise.all(waiting);
    assert.deepEqual(order, [1, 2, 3]);
});

test("an aborted acquire rejects with the signal's reason, and leaves the queue", async () => {
    const lock = client.lock("d", { ttl: LONG_TTL });
    const reason = new Error("enough");
    await assert.rejects(lock.acquire({ signal: AbortSignal.abort(reason) }), reason);
    const lease = await lock.acquire();
    const controller = new AbortController();
    const waiting = lock.acquire({ signal: controller.signal });
    await eventually(async () => (await waiters("d")) === 1, "the queued waiter");
    controller.abort(reason);
    await assert.rejects(waiting, reason);
    await eventually(async () => (await waiters("d")) === 0, "the empty queue");
    await assert.rejects(lock.acquire({ signal: AbortSignal.timeout(10) }), { name: "TimeoutError" });
    await lease.release();
    await eventually(() => isFree("d"), "the release");
});

test("a signal may be of another class, as in the DOM of a test framework", async () => {
    const lock = client.lock("r");
    const lease = await lock.acquire();
    const signal = Object.assign(new EventTarget(), { aborted: false });
    const waiting = lock.acquire({ signal: signal as unknown as AbortSignal });
    await eventually(async () => (await waiters("r")) === 1, "the queued waiter");
    signal.aborted = true;
    signal.dispatchEvent(new Event("abort"));
    await assert.rejects(waiting, { name: "AbortError" });
    await assert.rejects(lock.acquire({ signal: signal as unknown as AbortSignal }), { name: "AbortError" });
    await lease.release();
});

test("an acquire aborted in any phase leaves nothing behind", async () => {
    const lock = client.lock("e", { ttl: LONG_TTL });
    let granted = 0;
    for (let round = 0; round < 200; round++) {
        const controller = new AbortController();
        const waiting = lock.acquire({ signal: controller.signal });
        // Abort at different moments, from immediately to well after the response.
        for (let step = 0; step < round % 6; step++) {
            await new Promise((next) => setImmediate(next));
        }
        controller.abort();
        await waiting.then(
            (lease) => {
                granted += 1;
                return lease.release();
            },
            (error) => assert.equal(error.name, "AbortError"),
        );
    }
    const lease = await lock.acquire();
    await lease.release();
    assert.equal(await waiters("e"), 0);
    assert.ok(granted < 200);
});

test("an abort releases a grant that has arrived but was not delivered yet", async () => {
    const lock = client.lock("n", { ttl: LONG_TTL });
    await client.lock("n", { ttl: LONG_TTL, renew: false }).acquire();
    const controller = new AbortController();
    const waiting = lock.acquire({ signal: controller.signal });
    await eventually(async () => (await waiters("n")) === 1, "the queued waiter");
    // The server passes the lock to the waiter while the event loop is blocked.
    runBlocking(server.url, 'import { connect } from "fencelock"; await (await connect()).forceRelease("n");');
    controller.abort();
    await assert.rejects(waiting, { name: "AbortError" });
    const next = await lock.acquire();
    await next.release();
});

test("all waits on a signal share one listener, which is removed after the last", async () => {
    const { signal } = new AbortController();
    let listening = 0;
    const [add, remove] = [signal.addEventListener, signal.removeEventListener];
    signal.addEventListener = (...args: Parameters<typeof add>) => {
        listening += 1;
        add.apply(signal, args);
    };
    signal.removeEventListener = (...args: Parameters<typeof remove>) => {
        listening -= 1;
        remove.apply(signal, args);
    };
    const lease = await memory.lock("f").acquire({ signal });
    await assert.rejects(memory.lock("f").acquire({ signal, timeout: 5 }), AcquireTimeoutError);
    assert.equal(listening, 0);
    // With a listener per wait, the cost would grow with the square of the waits.
    const many = Array.from({ length: 50 }, () => memory.lock("f").acquire({ signal, timeout: 20 }));
    assert.equal(listening, 1);
    await Promise.allSettled(many);
    assert.equal(listening, 0);
    await lease.release();
});

test("using returns the result of its body, and releases the lock", async () => {
    const lock = client.lock("g");
    const held: Lease[] = [];
    const result = await lock.using({ timeout: LONG_WAIT }, async (lease) => {
        held.push(lease);
        assert.ok(lease.isHeld());
        return lease.fence;
    });
    assert.equal(result, held[0]?.fence);
    assert.ok(await isFree("g"));
    assert.equal(await lock.using(() => "no promise"), "no promise");
    const reason = new Error("by the body");
    await assert.rejects(
        lock.using(async () => Promise.reject(reason)),
        reason,
    );
    assert.ok(await isFree("g"));
    await lock.using((lease) => lease.release());
});

test("using aborts the body's signal when the lease is lost, and rejects with that loss", async () => {
    const received: unknown[] = [];
    const stopped = client.lock("h", { ttl: 500, renew: false }).using(async (lease) => {
        onAbort(lease.signal, () => received.push(lease.signal.reason));
        await aborted(lease.signal);
    });
    await assert.rejects(stopped, (error) => {
        assert.ok(error instanceof LockLostError);
        assert.equal(error.reason, "expired");
        assert.deepEqual(received, [error]);
        return true;
    });
});

test("using rejects when the lease was lost by the end of its body", async () => {
    const lock = client.lock("i", { ttl: 500, renew: false });
    const work = lock.using(() => {
        // The event loop is blocked, so the loss is not delivered before the body ends.
        block(550);
        return 1;
    });
    await assert.rejects(work, LockLostError);
    const reason = new Error("by the body");
    const both = lock.using(() => {
        block(550);
        throw reason;
    });
    await assert.rejects(both, (error) => {
        assert.ok(error instanceof LockLostError);
        assert.equal(error.cause, reason);
        return true;
    });
});

test("await using releases the lease and closes the client", async () => {
    let outside: Lease;
    let closed: Client;
    {
        await using own = await connect(server.url);
        closed = own;
        await using lease = await own.lock("j").acquire();
        outside = lease;
        assert.ok(lease.isHeld());
    }
    assert.throws(() => outside.check(), NotHeldError);
    assert.equal(outside.lostReason(), null);
    await assert.rejects(closed.lock("j").acquire(), ClosedError);
    const received: string[] = [];
    setLog(({ message }) => received.push(message));
    {
        await using lease = await client.lock("j").acquire();
        await lease.release();
    }
    setLog(undefined);
    assert.deepEqual(received, [], "a release in the body is nothing to warn of");
    await assert.rejects(async () => {
        await using lease = await client.lock("j", { ttl: 60, renew: false }).acquire();
        await aborted(lease.signal);
    }, LockLostError);
    // After `check()` has thrown the loss, disposing must not throw it again, which would give a SuppressedError.
    await assert.rejects(async () => {
        await using lease = await client.lock("j", { ttl: 60, renew: false }).acquire();
        await aborted(lease.signal);
        lease.check();
    }, LockLostError);
});

test("a scope stops waiting for the server after 1 s, and warns", async () => {
    const own = await startServer();
    const other = await connect(own.url, PATIENT);
    const received: string[] = [];
    setLog(({ level, message }) => received.push(`${level} ${message}`));
    let begun = 0;
    {
        await using lease = await other.lock("a", { ttl: LONG_TTL }).acquire();
        assert.ok(lease.isHeld());
        own.process.kill("SIGSTOP");
        begun = performance.now();
    }
    const took = performance.now() - begun;
    assert.ok(took > 900, `${took}`);
    const warnings = () => received.filter((line) => line.startsWith('warn a release was not confirmed: lock "a"'));
    await eventually(() => warnings().length === 1, "one warning");
    setLog(undefined);
    await other.close();
    await own.stop();
});

test("tryAcquire waits for the server's response for the time in `within`", async () => {
    const own = await startServer();
    const other = await connect(own.url, PATIENT);
    own.process.kill("SIGSTOP");
    const begun = performance.now();
    await assert.rejects(other.lock("a", { ttl: LONG_TTL }).tryAcquire({ within: 100 }), UnavailableError);
    const took = performance.now() - begun;
    assert.ok(took > 90, `${took}`);
    own.process.kill("SIGCONT");
    // The attempt that timed out must not leave the lock taken.
    const lease = await other.lock("a", { ttl: LONG_TTL }).acquire();
    await lease.release();
    await other.close();
    await own.stop();
});

test("closing ends waits and leases", async () => {
    const own = await connect(server.url);
    const lease = await own.lock("k", { ttl: LONG_TTL }).acquire();
    const waiting = own.lock("k", { ttl: LONG_TTL }).acquire();
    await eventually(async () => (await waiters("k")) === 1, "the queued waiter");
    const ended = assert.rejects(waiting, ClosedError);
    const lost = aborted(lease.signal);
    await own.close();
    await Promise.all([ended, lost]);
    assert.equal(lease.lostReason(), "closed");
    assert.equal(lease.signal.reason.reason, "closed");
    await own.close();
    await eventually(() => isFree("k"), "the release");
});

test("closing with grace lets running work finish, and refuses new acquires", async () => {
    const own = await connect(server.url);
    let finish = undefined as (() => void) | undefined;
    const work = own.lock("o", { ttl: LONG_TTL }).using(async (lease) => {
        await new Promise<void>((resolve) => {
            finish = resolve;
        });
        return lease.isHeld();
    });
    await eventually(() => finish, "the start of the work");
    const waiting = assert.rejects(own.lock("o", { ttl: LONG_TTL }).acquire(), ClosedError);
    await eventually(async () => (await waiters("o")) === 1, "the queued waiter");
    let closed = false;
    const closing = own.close({ grace: LONG_WAIT }).then(() => {
        closed = true;
    });
    await waiting;
    await assert.rejects(own.lock("p").tryAcquire(), ClosedError);
    assert.deepEqual([closed, await isFree("o")], [false, false]);
    finish?.();
    assert.equal(await work, true);
    await closing;
    await eventually(() => isFree("o"), "the release");
});

test("held leases are released at the end of the grace period", async () => {
    const own = await connect(server.url);
    const lease = await own.lock("q", { ttl: LONG_TTL }).acquire();
    await own.close({ grace: 50 });
    assert.equal(lease.lostReason(), "closed");
    await eventually(() => isFree("q"), "the release");
});

test("a thousand locks can be acquired at once", async () => {
    const fences = await Promise.all(
        Array.from({ length: 1000 }, (_, i) =>
            client.lock(`many:${i}`, { ttl: LONG_TTL }).using((lease) => lease.fence),
        ),
    );
    assert.ok(fences.every((fence) => fence > 0));
});

test("connect fails with a retryable error if no server listens", async () => {
    await assert.rejects(connect(`redis://127.0.0.1:${await closedPort()}`), (error) => {
        assert.ok(error instanceof UnavailableError);
        assert.ok(error.retryable);
        return true;
    });
});

test("a fencing token beyond the safe integers is refused, and the lock stays free", async () => {
    await server.command(`SET {l}:fl:f "${Number.MAX_SAFE_INTEGER} 10000 x"`);
    await assert.rejects(client.lock("l").acquire(), { code: "ERR_FENCELOCK_BACKEND", message: /fencing token/ });
    assert.ok(await isFree("l"));
});

test("a job that a call would not run is refused, and does not count as done", async () => {
    async function* generator() {}
    const refused = { name: "InvalidArgumentError", message: /generator/ };
    await assert.rejects(client.every("generated", 3_600_000, generator), refused);
    await assert.rejects(
        client.every("generated", 3_600_000, () => generator()),
        refused,
    );
    await assert.rejects(client.once("generated", "monday", generator), refused);
    await assert.rejects(
        client.every("generated", Number.NaN, () => 0),
        { message: /the period is NaN/ },
    );
    assert.equal(await client.every("generated", 3_600_000, () => 0), true);
});

test("a returned generator is refused, and returned promises keep the lock", async () => {
    function* generator() {}
    const calls: ((body: () => unknown) => Promise<unknown>)[] = [
        (body) => client.lock("unfinished").using(body),
        (body) => client.lockAll(["unfinished", "other"]).using(body),
        (body) => client.once("unfinished", "monday", body),
        (body) => client.every("unfinished", 3_600_000, body),
    ];
    for (const call of calls) {
        for (const body of [generator, () => generator()]) {
            await assert.rejects(call(body), { name: "InvalidArgumentError", message: /generator/ });
        }
        const failure = new Error("of the work");
        const held: boolean[] = [];
        const work = async (lease: unknown) => {
            await server.command("PING");
            held.push((lease as Lease).isHeld());
        };
        await assert.rejects(
            call((lease?: unknown) => [Promise.reject(failure), work(lease)]),
            failure,
        );
        assert.ok(await call((lease?: unknown) => [work(lease), "plain"]));
        assert.deepEqual(held, [true, true]);
    }
});

test("a job that returns a stream is done", async () => {
    const web = () => Readable.toWeb(Readable.from([Buffer.from("all")])) as ReadableStream;
    const piped = () => new PassThrough().pipe(new Writable());
    // winston's logger is an open `Transform`, and its methods return it.
    const results = [() => new PassThrough(), piped, () => Readable.from(["all"]), web, () => new Response(web())];
    for (const [index, result] of results.entries()) {
        const name = `stream-${index}`;
        assert.ok(await client.lock(name).using<unknown>(result));
        for (const expected of [true, false]) {
            assert.equal(await client.once(name, "monday", result), expected);
            assert.equal(await client.every(name, 3_600_000, result), expected);
        }
    }
});
