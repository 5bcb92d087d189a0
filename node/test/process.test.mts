import assert from "node:assert/strict";
import { test } from "node:test";
import { Worker } from "node:worker_threads";
import { assertWithin, client, eventually, LONG, PACKAGE, run, serve, server, startServer } from "./server.mjs";

serve();

const waiters = async (name: string) => (await client.inspect(name)).waiters;

const CONNECT = 'import { connect } from "fencelock"; const client = await connect();';

/** Runs a program, checks that it exits by itself without errors, and returns how many ms it took. */
async function runToExit(code: string): Promise<number> {
    const result = await run(server.url, code);
    assert.deepEqual([result.code, result.signal, result.errors], [0, null, ""], result.output);
    return result.took;
}

test("an idle client does not keep the process alive", async () => {
    await runToExit(CONNECT);
});

test("importing does not wait for DNS", async () => {
    // Node's report resolves the host name of every open connection.
    await runToExit('process.report.getReport = () => { throw new Error("asks DNS"); }; await import("fencelock");');
});

test("a held lease does not keep the process alive, and is released at the exit", async () => {
    await runToExit(`${CONNECT} globalThis.lease = await client.lock("a").acquire(); lease.signal.onabort = () => {};`);
    const lease = await client.lock("a").tryAcquire();
    assert.ok(lease, "the lock is free");
    await lease.release();
});

test("process.exit() releases held leases and cancels pending waits", async () => {
    const lease = await client.lock("b").acquire();
    await runToExit(`${CONNECT}
        await client.lock("c").acquire();
        client.lock("b").acquire();
        while ((await client.inspect("b")).waiters === 0);
        client.lock("d").acquire();
        process.exit();`);
    assert.equal(await waiters("b"), 0);
    for (const name of ["c", "d"]) {
        const free = await client.lock(name).tryAcquire();
        assert.ok(free, `${name} is free`);
        await free.release();
    }
    await lease.release();
});

test("the package may be loaded repeatedly, as test frameworks do, and every copy closes at the exit", async () => {
    await runToExit(`const require = process.getBuiltinModule("node:module").createRequire(process.cwd() + "/a.js");
        globalThis.leases = [];
        for (let copy = 0; copy < 12; copy++) {
            for (const file of Object.keys(require.cache)) delete require.cache[file];
            const client = await require("fencelock").connect();
            leases.push(await client.lock("copy:" + copy).acquire());
        }`);
    for (const name of ["copy:0", "copy:11"]) {
        assert.deepEqual((await client.inspect(name)).holders, []);
    }
});

test("an uncaught error ends the process, and its lease is released", async () => {
    const result = await run(server.url, `${CONNECT} await client.lock("e").acquire(); throw new Error("its own");`);
    assert.equal(result.code, 1);
    assert.match(result.errors, /its own/);
    const lease = await client.lock("e").tryAcquire();
    assert.ok(lease, "the lock is free");
    await lease.release();
});

test("a pending acquire keeps the process alive", async () => {
    const lease = await client.lock("f").acquire();
    const running = run(
        server.url,
        `${CONNECT} const lease = await client.lock("f").acquire(); console.log("got it");`,
    );
    await eventually(async () => (await waiters("f")) === 1, "the queued waiter");
    // A process that nothing keeps alive would exit within this time.
    await new Promise((later) => setTimeout(later, 200));
    assert.equal(await waiters("f"), 1);
    await lease.release();
    const result = await running;
    assert.deepEqual([result.code, result.output, result.errors], [0, "got it\n", ""]);
});

test("at SIGTERM, closing with grace lets running work finish, and the process ends", async () => {
    await runToExit(`${CONNECT}
        process.once("SIGTERM", () => client.close({ grace: 20_000 }));
        await client.lock("l").using(async (lease) => {
            process.kill(process.pid, "SIGTERM");
            await new Promise((later) => setTimeout(later, 300));
            lease.check();
        });`);
    assert.deepEqual((await client.inspect("l")).holders, []);
});

test("a log listener that throws does not keep outcomes from waiting callers", async () => {
    const lease = await client.lock("m").acquire();
    const code = `${CONNECT} const { setLog } = await import("fencelock");
        setLog(() => { throw new Error("by the listener"); });
        process.on("uncaughtException", ({ message }) => console.log(message));
        await client.lock("n", { ttl: 60, renew: false }).acquire();
        const waits = client.lock("m").acquire({ timeout: 300 }).catch(({ name }) => console.log(name));
        while ((await client.inspect("m")).waiters === 0);
        // Blocking makes the loss and the timeout arrive in one batch.
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
        await waits;`;
    const result = await run(server.url, code);
    assert.deepEqual([result.code, result.errors], [0, ""]);
    assert.deepEqual(result.output.trim().split("\n").sort(), ["AcquireTimeoutError", "by the listener"]);
    await lease.release();
});

test("the process exits although its server has died", async () => {
    const own = await startServer();
    const code = `${CONNECT} await client.lock("g").acquire(); console.log("held"); process.kill(${own.process.pid}, 9);`;
    const result = await run(own.url, `${code} process.on("exit", () => console.log("ends"));`);
    assert.deepEqual([result.code, result.signal, result.output], [0, null, "held\nends\n"]);
    assertWithin(result.took, 15_000);
    await own.stop();
});

test("a garbage-collected lease is not released: it expires, with a warning", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        await client.lock("h", { ttl: 1000 }).acquire();
        const warning = new Promise((told) => process.on("warning", told));
        const ticking = setInterval(gc, 5);
        const { name, message } = await warning;
        clearInterval(ticking);
        console.log(name, message);
        console.log((await client.inspect("h")).holders.length > 0);
        const lease = await client.lock("h").acquire({ timeout: 5000 });
        await lease.release();`,
        "--expose-gc",
        "--no-warnings",
    );
    assert.equal(result.code, 0, result.errors);
    assert.match(result.output, /^FencelockWarning .*discarded.*"h".*\ntrue\n$/);
});

test("a reachable signal keeps its lease from being garbage-collected", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        const { signal } = await client.lock("i", { ttl: 1000 }).acquire();
        for (let i = 0; i < 150; i++) { gc(); await new Promise((later) => setTimeout(later, 10)); }
        console.log(signal.aborted, (await client.inspect("i")).holders.length > 0);`,
        "--expose-gc",
    );
    assert.deepEqual([result.code, result.output, result.errors], [0, "false true\n", ""]);
});

test("a using whose body only waits for the loss keeps its lease from being garbage-collected", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        const lead = ({ signal }) => new Promise((end) => signal.addEventListener("abort", end));
        let reason = "no loss was reported";
        client.lock("leader").using(lead).catch((error) => { reason = error.name; });
        while ((await client.inspect("leader")).holders.length === 0);
        for (let i = 0; i < 10; i++) { gc(); await new Promise((later) => setTimeout(later, 10)); }
        await client.forceRelease("leader");
        for (let i = 0; i < 2000 && reason !== "LockLostError"; i++) await new Promise((later) => setTimeout(later, 10));
        console.log(reason);`,
        "--expose-gc",
    );
    assert.deepEqual([result.code, result.output], [0, "LockLostError\n"], result.errors);
});

test("many leases and waits leak no memory", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        const lock = client.lock("j");
        const sections = async (n, look) => { for (let i = 0; i < n; i++) { const lease = await lock.acquire(); look(lease); await lease.release(); } };
        const more = async (n, look, kind) => {
            const used = () => { gc(); return process.memoryUsage()[kind]; };
            const before = used();
            await sections(n, look);
            console.log((used() - before) >> 20);
        };
        // Warm up: the allocator grows during the first 24,000 sections, and then stays flat.
        await sections(30000, () => {});
        await more(${LONG ? 20_000 : 12_000}, () => {}, "rss");
        // Measure only the heap: even without fencelock, Node 24 keeps about 60 MiB resident for collected AbortControllers.
        await sections(2000, (lease) => lease.signal);
        await more(${LONG ? 8_000 : 4_000}, (lease) => lease.signal, "heapUsed");`,
        "--expose-gc",
    );
    assert.equal(result.code, 0, result.errors);
    const [resident, heap] = result.output.split("\n").map(Number) as [number, number];
    assert.ok(resident < 15 && heap < 3, `${resident} MiB more, and with signals ${heap} of heap`);
});

test("a worker that is terminated while it waits and holds leaves nothing behind", async () => {
    const rounds = LONG ? 1000 : 20;
    const lease = await client.lock("k").acquire();
    const code = `import { connect } from "fencelock";
        import { parentPort, workerData } from "node:worker_threads";
        const client = await connect(workerData);
        await client.lock("held:" + workerData).acquire();
        parentPort.postMessage("waits");
        await client.lock("k").acquire();`;
    const at = new URL(
        `data:text/javascript,${encodeURIComponent(code.replace('"fencelock"', JSON.stringify(`file://${PACKAGE}dist/index.mjs`)))}`,
    );
    for (let round = 0; round < rounds; round++) {
        const worker = new Worker(at, { workerData: server.url });
        await new Promise((said, failed) => worker.once("message", said).once("error", failed));
        if (round % 2 === 0) {
            await eventually(async () => (await waiters("k")) > 0, "the queued waiter");
        }
        await worker.terminate();
    }
    await eventually(async () => (await waiters("k")) === 0, "the empty queue");
    const held = await client.lock(`held:${server.url}`).acquire({ timeout: 2000 });
    await held.release();
    await lease.release();
});
