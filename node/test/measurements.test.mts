// Tests the subscribers of measurements. The conformance suite checks what is measured.

import assert from "node:assert/strict";
import { once } from "node:events";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { Worker } from "node:worker_threads";
import { connect, InvalidArgumentError, type LogRecord, measurements, setLog } from "fencelock";
import { aborted, client, eventually, PACKAGE, run, serve, server } from "./server.mjs";

serve();

const ACQUIRES = "fencelock.acquires";
const LEASES = "fencelock.lease.active";

function valuesOf(all: readonly measurements.Series[], name: string, group: string): number[] {
    const matching = all.filter((series) => series.name === name && series.attributes["fencelock.group"] === group);
    return matching.flatMap(({ values }) => values);
}

const sum = (values: number[]) => values.reduce((total, value) => total + value, 0);

/** Subscribes until the end of a test. */
function listen(t: TestContext) {
    const received: measurements.Series[] = [];
    const unsubscribe = measurements.subscribe((series) => received.push(...series));
    t.after(unsubscribe);
    const values = (name: string, group: string) => {
        measurements.flush();
        return valuesOf(received, name, group);
    };
    return { received, unsubscribe, values };
}

const section = (group: string) => client.lock(group, { group }).using(() => undefined);

test("the instruments come from the engine", () => {
    const wait = measurements.instruments().find(({ name }) => name === "fencelock.wait.duration");
    assert.deepEqual([wait?.kind, wait?.unit, wait?.buckets[0]], ["histogram", "s", 0.0001]);
    assert.throws(() => measurements.subscribe(5 as never), InvalidArgumentError);
});

test("every subscriber gets all series until it unsubscribes, and nothing is measured without one", async (t) => {
    const [first, second] = [listen(t), listen(t)];
    await section("a");
    first.unsubscribe();
    first.unsubscribe();
    await section("a");
    assert.deepEqual([sum(first.values(ACQUIRES, "a")), sum(second.values(ACQUIRES, "a"))], [1, 2]);
    second.unsubscribe();
    const uncounted = await client.lock("a", { group: "a" }).acquire();
    const third = listen(t);
    assert.deepEqual([third.values(ACQUIRES, "a"), sum(third.values(LEASES, "a"))], [[], 0]);
    await uncounted.release();
});

test("measurements arrive without a flush", async (t) => {
    const { received } = listen(t);
    await section("b");
    await eventually(() => valuesOf(received, ACQUIRES, "b").length > 0, "an automatic flush");
});

test("a subscriber that throws or flushes does not affect the others", async (t) => {
    const records: LogRecord[] = [];
    setLog((record) => records.push(record));
    t.after(() => setLog(undefined));
    const unsubscribe = measurements.subscribe(() => {
        measurements.flush();
        throw new Error("a typo");
    });
    t.after(unsubscribe);
    const { values } = listen(t);
    await section("c");
    assert.deepEqual([sum(values(ACQUIRES, "c")), sum(values(ACQUIRES, "c"))], [1, 1]);
    assert.equal(records.length, 1);
    assert.match(records[0]?.message ?? "", /a subscriber of measurements has thrown.*a typo/);
});

test("an async subscriber that rejects is logged, and does not end the process", async (t) => {
    const records: LogRecord[] = [];
    setLog((record) => records.push(record));
    t.after(() => setLog(undefined));
    measurements.subscribe(() => Promise.reject(new Error("a late typo")))();
    await eventually(() => records.some(({ message }) => message.includes("a late typo")), "the warning");
});

test("jobs and elections have a group", async (t) => {
    const { values } = listen(t);
    await client.once("d", "1", { group: "d" }, () => undefined);
    await (await client.election("d", { group: "d" }).campaign()).release();
    assert.equal(sum(values(ACQUIRES, "d")), 2);
});

test("the measurements of all clients are summed, including later and closed ones", async (t) => {
    const { values } = listen(t);
    const other = await connect(server.url);
    const leases = [await client.lock("e", { group: "e" }).acquire(), await other.lock("f", { group: "e" }).acquire()];
    assert.equal(values(LEASES, "e").at(-1), 2);
    await Promise.all(leases.map((lease) => lease.release()));
    await other.lock("f", { group: "f" }).using(() => measurements.flush());
    await other.close();
    assert.equal(values("fencelock.hold.duration", "f").length, 1);
    assert.deepEqual([values(LEASES, "e").at(-1), values(LEASES, "f").at(-1)], [0, 0]);
});

test("groups and values are bounded over all clients", async () => {
    const program = `import timers from "node:timers";
        // Disable the automatic flush, so that one flush gets everything, however long this runs.
        globalThis.setInterval = () => timers.setInterval(() => undefined, 1000);
        const { connect, measurements, setLog } = await import("fencelock");
        setLog(() => undefined);
        const heard = [];
        measurements.subscribe((series) => heard.push(...series));
        for (const client of [await connect(), await connect()]) {
            const lock = client.lock("g");
            await lock.using(() => Promise.all(Array.from({ length: 1100 }, () => lock.tryAcquire())));
            for (let n = 0; n < 70; n++) await client.lock("h", { group: crypto.randomUUID() }).using(() => 0);
            await client.close();
        }
        measurements.flush();
        const groups = new Set(heard.map(({ attributes }) => attributes["fencelock.group"]));
        console.log(groups.size < 105, groups.has("other"), Math.max(...heard.map(({ values }) => values.length)));`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true true 2000\n", errors);
});

test("a subscriber does not keep the process alive, and gets a last flush at the exit", async () => {
    const program = `import { writeSync } from "node:fs";
        import { connect, measurements, setLog } from "fencelock";
        setLog(() => undefined);
        measurements.subscribe((all) => {
            const acquires = all.find(({ name }) => name === "${ACQUIRES}");
            if (acquires?.values[0] === 1) writeSync(1, acquires.name);
        });
        globalThis.lease = await (await connect()).lock("i").acquire();`;
    const { output, errors, code } = await run(server.url, program);
    assert.deepEqual([output, code], [ACQUIRES, 0], errors);
});

test("a lease reports how long it waited, also in lockAll and after its release", async () => {
    const other = await connect(server.url);
    for (const second of [client, other]) {
        const holder = await client.lock("k").acquire();
        const begun = performance.now();
        const waiting = client.lockAll([client.lock("j"), second.lock("k")]).acquire();
        await eventually(async () => (await client.inspect("k")).waiters > 0, "the waiter");
        await holder.release();
        const leases = await waiting;
        await Promise.all(leases.map((lease) => lease.release()));
        const waited = leases[1]?.waited ?? 0;
        assert.equal(holder.waited, 0);
        assert.ok(waited > 0 && waited < performance.now() - begun, `${waited}`);
    }
    await other.close();
});

test("the log record of a loss has numeric properties, and its fields stay strings", async (t) => {
    const records: LogRecord[] = [];
    setLog((record) => records.push(record));
    t.after(() => setLog(undefined));
    const lease = await client.lock("l").acquire();
    await client.forceRelease("l");
    await aborted(lease.signal);
    await eventually(() => records.length > 0, "the record");
    const [{ fence, heldMs, fields }] = records as [LogRecord];
    assert.deepEqual([fence, typeof heldMs, fields.fence], [lease.fence, "number", `${lease.fence}`]);
});

/** A worker that subscribes, and answers each command with the number of acquires that it has received. */
const THREAD = `const { parentPort, workerData } = require("node:worker_threads");
    const { connect, measurements } = require(workerData.main);
    let count = 0;
    const unsubscribe = measurements.subscribe((all) => {
        for (const { name, values } of all) count += name === "fencelock.acquires" ? values[0] : 0;
    });
    parentPort.on("message", async (order) => {
        if (order === "acquire") {
            const client = await connect(workerData.url);
            await client.lock("m", { group: "m" }).using(() => 0);
            await client.close();
        } else if (order === "unsubscribe") {
            unsubscribe();
        }
        measurements.flush();
        parentPort.postMessage(count);
    });`;

async function startWorker(t: TestContext) {
    const workerData = { main: join(PACKAGE, "dist/index.js"), url: server.url };
    const worker = new Worker(THREAD, { eval: true, workerData });
    t.after(() => worker.terminate());
    const send = async (what: "acquire" | "unsubscribe" | "count"): Promise<number> => {
        worker.postMessage(what);
        return (await once(worker, "message"))[0];
    };
    await send("count");
    return { worker, send };
}

test("threads count nothing twice, and measuring continues when one unsubscribes or ends", async (t) => {
    const [first, second, third] = [await startWorker(t), await startWorker(t), await startWorker(t)];
    const main = listen(t);
    const round = async (...threads: (typeof first)[]) => {
        await third.send("acquire");
        await section("m");
        const own = sum(main.values(ACQUIRES, "m"));
        return [...(await Promise.all(threads.map(({ send }) => send("count")))), own];
    };
    // The native module gives all series to the oldest subscriber. With WebAssembly, each thread gets its own.
    const isNative = client.module === "native";
    assert.deepEqual(await round(first, second, third), isNative ? [2, 0, 0, 0] : [0, 0, 1, 1]);
    await first.send("unsubscribe");
    assert.deepEqual(await round(first, second, third), isNative ? [2, 2, 0, 0] : [0, 0, 2, 2]);
    await second.worker.terminate();
    assert.deepEqual(await round(third), isNative ? [2, 0] : [3, 3]);
    await third.worker.terminate();
    await section("m");
    assert.equal(sum(main.values(ACQUIRES, "m")), isNative ? 1 : 4);
});
