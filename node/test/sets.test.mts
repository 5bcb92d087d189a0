// Tests the leases of several locks as one object, and the scopes over them.

import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { test } from "node:test";
import { setImmediate as nextTurn, setTimeout as pause } from "node:timers/promises";
import {
    connect,
    InvalidArgumentError,
    Lease,
    type Leases,
    LockLostError,
    type LossMessage,
    NotHeldError,
    setLog,
    WouldDeadlockError,
} from "fencelock";
import {
    aborted,
    block,
    client,
    LONG_TTL,
    LONG_WAIT,
    memory,
    PATIENT,
    run,
    sendCommand,
    serve,
    server,
} from "./server.mjs";

serve();
setLog(() => undefined);

const lockAll = (...names: string[]) => client.lockAll(names.map((name) => client.lock(name, { ttl: LONG_TTL })));
const send = (command: string) => sendCommand(server.port, command);
const ask = async (command: string) => Number(/-?\d+/.exec(await send(command))?.[0]);
const lossOf = (lock: string) => (error: unknown) => error instanceof LockLostError && error.lock === lock;

test("using starts all releases before the first response", async () => {
    let held: Promise<boolean[]> | undefined;
    await lockAll("b", "c", "a").using(async (leases) => {
        await send(`CLIENT PAUSE ${LONG_TTL} WRITE`);
        held = nextTurn()
            .then(() => leases.map((lease) => lease.isHeld()))
            .finally(() => send("CLIENT UNPAUSE"));
    });
    assert.deepEqual(await held, [false, false, false]);
});

test("a set is a plain array, and changing it does not change the set", async () => {
    const leases = await lockAll("plain-b", "plain-a").acquire();
    const [b, a] = leases;
    assert.deepEqual(leases, [b, a]);
    assert.deepEqual([b?.name, a?.name], ["plain-b", "plain-a"]);
    leases.length = 0;
    assert.ok(leases.isHeld() && leases.remaining() > LONG_TTL / 2);
    await leases.release();
    assert.equal(await ask("EXISTS plain-a plain-b"), 0);
    assert.deepEqual([leases.isHeld(), leases.remaining(), leases.lostReason(), a?.isHeld()], [false, 0, null, false]);
    assert.throws(leases.check, NotHeldError);
    await assert.rejects(leases.release(), NotHeldError);
    await assert.rejects((a as Lease).release(), NotHeldError);
    assert.equal(leases.signal.aborted, false);
});

test("a set is held until its last lease is released, and its scope releases the rest", async () => {
    {
        await using leases = await lockAll("rest-a", "rest-b").acquire();
        await leases[0]?.release();
        leases.check();
    }
    assert.equal(await ask("EXISTS rest-a rest-b"), 0);
    await using only = (await lockAll("rest-a").tryAcquire()) as Leases;
    await only[0]?.release();
    assert.throws(only.check, NotHeldError);
});

test("a set over two clients reports its first loss, and releases the other locks", async () => {
    await using second = await connect(server.url, { ...PATIENT, prefix: "second-" });
    const options = { ttl: LONG_TTL };
    const leases = await client
        .lockAll([client.lock("one", options), second.lock("two", options), client.lock("three", options)])
        .acquire();
    const [one, two, three] = leases as Lease[] as [Lease, Lease, Lease];
    const abort = aborted(leases.signal);
    await second.forceRelease("two");
    assert.ok(lossOf("two")(await abort));
    assert.deepEqual([one.signal.aborted, two.signal.aborted], [false, true]);
    await client.forceRelease("one");
    await aborted(one.signal);

    assert.deepEqual(
        [leases.isHeld(), leases.remaining(), leases.lostReason(), three.isHeld()],
        [false, 0, "refused", true],
    );
    assert.throws(leases.check, lossOf("two"));
    await assert.rejects(leases.release(), lossOf("two"));
    assert.equal(await ask("EXISTS three"), 0);
    assert.deepEqual([two.lostReason(), three.lostReason()], ["refused", null]);
});

test("a set over two clients is held while one of them has a lease", async () => {
    const leases = await client
        .lockAll([client.lock("near", { ttl: LONG_TTL }), memory.lock("far", { ttl: LONG_TTL })])
        .acquire();
    await leases[0]?.release();
    assert.ok(leases.isHeld() && leases.remaining() > 0);
    await leases.release();
    assert.equal((await memory.inspect("far")).holder, null);
});

for (const lost of ["d", "e", "f"]) {
    test(`after the loss of lock ${lost}, using keeps the others until its body has ended`, async () => {
        let heldAfterLoss: unknown;
        const using = lockAll("d", "e", "f").using(async ({ signal }) => {
            await client.forceRelease(lost);
            await aborted(signal);
            heldAfterLoss = await ask("EXISTS d e f");
        });
        await assert.rejects(using, lossOf(lost));
        assert.deepEqual([heldAfterLoss, await ask("EXISTS d e f")], [2, 0]);
    });
}

test("if the signal stops the body, the locks are free when using rejects", async () => {
    const locks = lockAll("stopped-a", "stopped-b");
    const using = locks.using(({ signal }) => {
        void client.forceRelease("stopped-a");
        return pause(LONG_WAIT, undefined, { signal });
    });
    await assert.rejects(using, (error: Error) => lossOf("stopped-a")(error) && error.cause === undefined);
    await using again = await locks.tryAcquire();
    assert.notEqual(again, null);
});

test("the error of several losses is the first one, and has no cause", async () => {
    const locks = memory.lockAll([memory.lock("second", { maxHold: 1500 }), memory.lock("first", { maxHold: 1000 })]);
    const using = locks.using(() => {
        block(1600);
    });
    await assert.rejects(using, (error: Error) => lossOf("first")(error) && error.cause === undefined);
});

test("a scope reports a loss that only a release finds, with the body's error as the cause", async (t) => {
    const published: string[] = [];
    const listener = (message: unknown) => published.push((message as LossMessage).lease.name);
    subscribe("fencelock:loss", listener);
    t.after(() => unsubscribe("fencelock:loss", listener));
    const cause = new Error("of the body");
    const failing = lockAll("g", "h").using(async () => {
        await send("DEL h");
        throw cause;
    });
    await assert.rejects(failing, (error: Error) => lossOf("h")(error) && error.cause === cause);
    const releasing = lockAll("g", "h").using(async ([g]) => {
        await send("DEL g");
        await assert.rejects((g as Lease).release(), lossOf("g"));
    });
    await assert.rejects(releasing, lossOf("g"));
    assert.deepEqual([published, await ask("EXISTS g h")], [["h", "g"], 0]);
});

test("the end of await using throws a loss, unless a check has thrown it", async () => {
    for (const check of [() => undefined, (leases: Leases) => leases.check(), ([, j]: Leases) => j?.check()]) {
        const scope = async () => {
            await using leases = await lockAll("i", "j").acquire();
            await client.forceRelease("j");
            await aborted(leases.signal);
            check(leases);
        };
        await assert.rejects(scope, lossOf("j"));
        assert.equal(await ask("EXISTS i"), 0);
    }
});

test("an acquire inside a set looks only at the leases that it could wait for", async (t) => {
    const names = Array.from({ length: 200 }, (_, at) => `item-${at}`);
    const semaphore = memory.lock("api", { slots: 2, ttl: LONG_TTL });
    await memory.lockAll(names.map((name) => memory.lock(name, { ttl: LONG_TTL }))).using(async () => {
        const { mock } = t.mock.method(Lease.prototype, "isHeld");
        await semaphore.using(async () => await semaphore.using(() => undefined));
        assert.equal(mock.callCount(), 1);
        await assert.rejects(memory.lock("item-150").acquire(), WouldDeadlockError);
    });
});

test("lockAll takes plain names, copies its list, and refuses mistakes", async () => {
    const names = ["name-a", memory.lock("name-b"), "name-c"];
    const locks = memory.lockAll(names);
    names.pop();
    await using leases = await locks.acquire();
    assert.deepEqual(
        leases.map(({ name }) => name),
        ["name-a", "name-b", "name-c"],
    );

    const twice = memory.lock("twice");
    for (const list of ["abc", [], ["a", "a"], [twice, twice], ["a", 1], ["a", ""]]) {
        assert.throws(() => memory.lockAll(list as string[]), InvalidArgumentError);
    }
    assert.throws(() => Reflect.apply(memory.lockAll, memory, [["a"], { ttl: 5000 }]), /takes no options/);
});

test("leases outlive the array of their set, and a set lives as long as its signal", async () => {
    const code = `import { connect } from "fencelock";
        const client = await connect(undefined, ${JSON.stringify(PATIENT)});
        const acquire = (...names) => client.lockAll(names.map((name) => client.lock(name, { ttl: ${LONG_TTL} }))).acquire();
        const arrays = [];
        const weakly = (leases) => (arrays.push(new WeakRef(leases)), leases);
        const [a, b] = await acquire("gc-a", "gc-b").then((leases) => [...weakly(leases)]);
        const signal = await acquire("gc-c", "gc-d").then((leases) => weakly(leases).signal);
        do {
            await new Promise((later) => setTimeout(later, 5));
            gc();
        } while (arrays.some((array) => array.deref()));
        await new Promise((later) => setTimeout(later, 5));
        await Promise.all([a.release(), b.release()]);
        const alive = setInterval(() => undefined, 1000);
        await Promise.all([new Promise((lost) => signal.addEventListener("abort", lost)), client.forceRelease("gc-d")]);
        clearInterval(alive);
        console.log(signal.reason.lock);`;
    const result = await run(server.url, code, "--expose-gc");
    assert.deepEqual([result.code, result.output], [0, "gc-d\n"], result.errors);
});

test("the signal of a dropped set without renewal aborts at its expiry", async () => {
    const code = `import { connect } from "fencelock";
        const client = await connect(undefined, ${JSON.stringify(PATIENT)});
        const locks = client.lockAll(["dropped-a", "dropped-b"].map((name) => client.lock(name, { ttl: 1000, renew: false })));
        const ticking = setInterval(gc, 20);
        const signal = await locks.acquire().then((leases) => AbortSignal.any([leases.signal]));
        if (!signal.aborted) await new Promise((lost) => signal.addEventListener("abort", lost));
        clearInterval(ticking);
        console.log(signal.reason.reason);`;
    const result = await run(server.url, code, "--expose-gc");
    assert.deepEqual([result.code, result.output], [0, "expired\n"], result.errors);
});

test("a body that only waits for a loss keeps its set from being garbage-collected", async () => {
    const code = `import { connect } from "fencelock";
        const client = await connect(undefined, ${JSON.stringify(PATIENT)});
        const locks = client.lockAll(["idle-a", "idle-b"].map((name) => client.lock(name, { ttl: ${LONG_TTL} })));
        const alive = setInterval(() => undefined, 1000);
        const lose = () => (gc(), client.forceRelease("idle-b"));
        locks.using(({ signal }) => new Promise((end) => (signal.addEventListener("abort", end), setImmediate(lose)))).catch(({ lock }) => {
            clearInterval(alive);
            console.log(lock);
        });`;
    const result = await run(server.url, code, "--expose-gc");
    assert.deepEqual([result.code, result.output], [0, "idle-b\n"], result.errors);
});
