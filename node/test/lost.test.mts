import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { type Lease, LockLostError } from "fencelock";
import {
    aborted,
    block,
    client,
    eventually,
    LONG_TTL,
    onAbort,
    RENEWED_TTL,
    STANDBY_TTL,
    serve,
    server,
} from "./server.mjs";

serve();

test("a lease is renewed while JavaScript computes", async () => {
    const ttl = client.module === "wasm" ? STANDBY_TTL : RENEWED_TTL;
    const lease = await client.lock("a", { ttl }).acquire();
    block(ttl + 100);
    assert.ok(lease.isHeld());
    assert.equal(lease.signal.aborted, false);
    await lease.release();
});

test("a lease that was lost while the loop was blocked is not held on the next statement", async () => {
    const lease = await client.lock("b", { ttl: 100, renew: false }).acquire();
    const { signal } = lease;
    let fired = 0;
    onAbort(signal, () => {
        fired += 1;
    });
    block(150);
    assert.equal(lease.isHeld(), false);
    assert.equal(lease.remaining(), 0);
    assert.equal(lease.lostReason(), "expired");
    assert.throws(() => lease.check(), LockLostError);
    // Reading `lease.signal` aborts the signal at once. Otherwise that happens in the next pass of the event loop.
    assert.ok(lease.signal.aborted);
    await eventually(() => fired === 1, "the abort event");
    assert.ok(signal.reason instanceof LockLostError);
    assert.equal(signal.reason.reason, "expired");
    assert.equal(signal.reason.lock, "b");
});

for (const kind of ["lease", "set"]) {
    test(`a listener gets a loss that occurs between its check of a ${kind}'s signal and its registration`, async () => {
        const lock = client.lock(`between-${kind}`, { ttl: 1000, renew: false });
        const held = await (kind === "set" ? client.lockAll([lock]) : lock).acquire();
        const fired: string[] = [];
        held.signal.addEventListener("abort", () => fired.push("early"));
        block(1050);
        held.signal.addEventListener("abort", ({ target }) => fired.push((target as AbortSignal).reason.reason));
        await setImmediate();
        assert.deepEqual(fired, ["early", "expired"]);
    });
}

test("a lease's signal aborts with a LockLostError without further calls", async () => {
    const lease = await client.lock("c", { ttl: 80, renew: false }).acquire();
    const { signal } = lease;
    assert.equal(lease.signal, signal);
    // `aborted` never calls the lease, so the signal has to abort on its own.
    const reason = await aborted(signal);
    assert.ok(reason instanceof LockLostError);
    assert.equal(lease.isHeld(), false);
    await assert.rejects(lease.release(), LockLostError);
    assert.equal(lease.signal, signal);
});

test("a lock that was deleted on the server is lost at the next renewal", async () => {
    const lease = await client.lock("d").acquire();
    const lost = aborted(lease.signal);
    await server.command("DEL d");
    await assert.rejects(lease.renew(), { name: "LockLostError", reason: "refused" });
    await lost;
});

test("a lease is held for maxHold at most", async () => {
    const lease = await client.lock("e", { ttl: LONG_TTL, maxHold: 100 }).acquire();
    await aborted(lease.signal);
    assert.equal(lease.lostReason(), "max_hold");
    assert.equal(lease.signal.reason.reason, "max_hold");
});

test("a signal does not fire when its lease is released", async () => {
    const lease = await client.lock("f").acquire();
    const { signal } = lease;
    await lease.release();
    const later = await client.lock("f", { ttl: 60, renew: false }).acquire();
    await aborted(later.signal);
    assert.equal(signal.aborted, false);
    assert.equal(lease.signal.aborted, false);
});

test("using does not start its body with a lease that has already expired", async () => {
    const work = client.lock("g", { ttl: 3000, renew: false }).using((lease) => lease.isHeld());
    // The request is sent at the end of this pass, and its response is read only after the TTL has passed.
    queueMicrotask(() => queueMicrotask(() => block(3100)));
    assert.equal(await work, true);
});

test("using rejects after a loss without waiting for an unresponsive server", async () => {
    const { promise: aborts, resolve: lost } = Promise.withResolvers<void>();
    const used = client.lock("h", { ttl: 1000 }).using(({ signal }) => {
        onAbort(signal, lost);
        server.process.kill("SIGSTOP");
        return aborts;
    });
    try {
        await aborts;
        // A wait for the release's response would outlast this pass of the event loop.
        await assert.rejects(Promise.race([used, setImmediate()]), LockLostError);
    } finally {
        server.process.kill("SIGCONT");
    }
});

test("after a loss, using aborts its signal, and an outer lock stays held until the body ends", async () => {
    let isOuterHeld = false;
    const nested = client.lock("outer", { ttl: LONG_TTL }).using((outer) =>
        client.lock("inner").using(async ({ signal }) => {
            await client.forceRelease("inner");
            await aborted(signal);
            await client.inspect("outer");
            await setImmediate();
            isOuterHeld = outer.isHeld();
        }),
    );
    await assert.rejects(nested, { name: "LockLostError", lock: "inner" });
    assert.ok(isOuterHeld);
});

test("using and jobs wait for their function after a loss, and report its error as the cause", async () => {
    const cause = new Error("of the body");
    const work = async ({ name, signal }: Lease) => {
        await client.forceRelease(name);
        await aborted(signal);
        await setImmediate();
        throw cause;
    };
    const lost = { name: "LockLostError", cause };
    await assert.rejects(client.lock("late").using(work), lost);
    await assert.rejects(client.once("late-once", "monday", work), lost);
    await assert.rejects(client.every("late-every", 3_600_000, work), lost);
});
