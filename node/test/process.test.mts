import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { open } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryFolder } from "./project.mjs";
import {
    client,
    eventually,
    LONG_TTL,
    LONG_WAIT,
    PATIENT,
    RENEWED_TTL,
    run,
    serve,
    server,
    startServer,
} from "./server.mjs";

serve();

const waiters = async (name: string) => (await client.inspect(name)).waiters;

const released = (name: string) => eventually(async () => (await client.inspect(name)).holder === null, "the release");

const CONNECT = `import { connect } from "fencelock";
    const client = await connect(undefined, ${JSON.stringify(PATIENT)});
    const ttl = ${LONG_TTL};`;

/** Runs a program, and checks that it exits by itself without errors. */
async function runToExit(code: string): Promise<void> {
    const result = await run(server.url, code);
    assert.deepEqual([result.code, result.signal, result.errors], [0, null, ""], result.output);
}

test("an idle client does not keep the process alive", async () => {
    await runToExit(CONNECT);
});

test("importing does not wait for DNS", async () => {
    // Node's report resolves the host name of every open connection.
    await runToExit('process.report.getReport = () => { throw new Error("asks DNS"); }; await import("fencelock");');
});

test("a held lease does not keep the process alive, and is released at the exit", async () => {
    await runToExit(
        `${CONNECT} globalThis.lease = await client.lock("a", { ttl }).acquire(); lease.signal.onabort = () => {};`,
    );
    await released("a");
});

test("process.exit() releases held leases and cancels pending waits", async () => {
    const lease = await client.lock("b").acquire();
    await runToExit(`${CONNECT}
        await client.lock("c", { ttl }).acquire();
        client.lock("b", { ttl }).acquire();
        while ((await client.inspect("b")).waiters === 0);
        client.lock("d", { ttl }).acquire();
        process.exit();`);
    await eventually(async () => (await waiters("b")) === 0, "the empty queue");
    await released("c");
    await released("d");
    await lease.release();
});

test("the package may be loaded repeatedly, as test frameworks do, and every copy closes at the exit", async () => {
    await runToExit(`const require = process.getBuiltinModule("node:module").createRequire(process.cwd() + "/a.js");
        globalThis.leases = [];
        for (let copy = 0; copy < 12; copy++) {
            for (const file of Object.keys(require.cache)) delete require.cache[file];
            const client = await require("fencelock").connect();
            leases.push(await client.lock("copy:" + copy, { ttl: ${LONG_TTL} }).acquire());
        }`);
    for (const name of ["copy:0", "copy:11"]) {
        await released(name);
    }
});

test("an uncaught error ends the process, and its lease is released", async () => {
    const result = await run(
        server.url,
        `${CONNECT} await client.lock("e", { ttl }).acquire(); throw new Error("its own");`,
    );
    assert.equal(result.code, 1);
    assert.match(result.errors, /its own/);
    await released("e");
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
        await client.lock("taken", { ttl }).acquire().then((lease) => lease.detach());
        const waiting = client.lock("taken").acquire().catch(() => {});
        process.once("SIGTERM", () => client.close({ grace: ${LONG_WAIT} }));
        await client.lock("l", { ttl }).using(async (lease) => {
            process.kill(process.pid, "SIGTERM");
            // The wait for a held lock ends when the client begins to close.
            await waiting;
            lease.check();
        });`);
    await released("l");
});

test("a log listener that throws does not keep outcomes from waiting callers", async () => {
    const code = `${CONNECT} const { setLog } = await import("fencelock");
        setLog(() => { throw new Error("by the listener"); });
        const alive = setInterval(() => {}, 1000);
        const thrown = new Promise((caught) => process.on("uncaughtException", caught));
        globalThis.lease = await client.lock("m", { ttl }).acquire();
        await client.lock("n", { ttl: 60, renew: false }).acquire();
        const waits = client.lock("m").acquire({ timeout: 300 }).catch(({ name }) => console.log(name));
        await client.inspect("m");
        // Blocking makes the loss and the timeout arrive in one batch.
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
        await waits;
        console.log((await thrown).message);
        clearInterval(alive);`;
    const result = await run("memory:", code);
    assert.deepEqual([result.code, result.errors], [0, ""]);
    assert.deepEqual(result.output.trim().split("\n").sort(), ["AcquireTimeoutError", "by the listener"]);
});

for (const kill of ["process.kill(process.pid)", 'kill(process.pid, "SIGINT")', "process.kill(process.pid, 9)"]) {
    test(`an exit handler that calls ${kill} frees only what was released`, async () => {
        // The handler and the reference to `kill` are older than the package's own listener.
        const program = `import { kill } from "node:process";
            process.on("exit", () => ${kill});
            const client = await (await import("fencelock")).connect(undefined, ${JSON.stringify(PATIENT)});
            globalThis.lease = await client.lock(${JSON.stringify(kill)}, { ttl: ${LONG_TTL} }).acquire();
            (await client.lock("killed at the exit", { ttl: ${LONG_TTL} }).acquire()).release();
            process.exit();`;
        const { signal, errors } = await run(server.url, program);
        assert.notEqual(signal, null, errors);
        await released("killed at the exit");
        // Workers and writes to files go on until the signal arrives.
        assert.notEqual((await client.inspect(kill)).holder, null);
    });
}

test("an exit handler that is prepended later, and kills the process, lets a release finish", async () => {
    const program = `${CONNECT}
        (await client.lock("killed first", { ttl: ${LONG_TTL} }).acquire()).release();
        process.prependListener("exit", () => process.kill(process.pid));
        process.exit();`;
    const { signal, errors } = await run(server.url, program);
    assert.equal(signal, "SIGTERM", errors);
    await released("killed first");
});

for (const thread of ["the main thread", "a worker"]) {
    test(`a lease outlasts a write to a file that is under way when ${thread} exits`, async () => {
        // The write is larger than a pipe, and so lasts until this test has read it.
        const pipe = join(temporaryFolder(), "pipe");
        execFileSync("mkfifo", [pipe]);
        const writer = `(async () => {
            const fs = process.getBuiltinModule("node:fs");
            const client = await (await import("fencelock")).connect(undefined, ${JSON.stringify(PATIENT)});
            globalThis.lease = await client.lock("${thread}", { ttl: ${LONG_TTL} }).acquire();
            fs.write(fs.openSync("${pipe}", "w"), Buffer.alloc(2 ** 22), () => {});
            while ((await client.inspect("${thread}")).waiters === 0);
            process.exit();
        })();`;
        const worker = `new (await import("node:worker_threads")).Worker(${JSON.stringify(writer)}, { eval: true });`;
        const ended = runToExit(thread === "a worker" ? worker : writer);
        await using reader = await open(pipe);
        await reader.read(Buffer.alloc(1));
        const waiting = client.lock(thread).acquire();
        // An early release would come within this time.
        assert.equal(await Promise.race([waiting, new Promise((later) => setTimeout(later, 300, "waits"))]), "waits");
        await reader.readFile();
        await ended;
        await (await waiting).release();
    });
}

test("process.exit() leaves a lease to expire while a child process may still write", async () => {
    await runToExit(`${CONNECT}
        await client.lock("beside a child", { ttl }).acquire();
        (await import("node:child_process")).spawn("cat").stdin.write("unwritten");
        process.exit();`);
    assert.notEqual((await client.inspect("beside a child")).holder, null);
});

for (const thread of ["the main thread", "a worker"]) {
    test(`the end of ${thread}'s event loop leaves a lease to expire beside an unref'ed child`, async () => {
        const name = `the child of ${thread}`;
        // The child ends with its input, which is when its parent ends.
        const program = `${CONNECT}
            globalThis.lease = await client.lock("${name}", { ttl }).acquire();
            const child = (await import("node:child_process")).spawn("cat", { stdio: ["pipe", "ignore", "ignore"] });
            child.unref();
            child.stdin.unref();`;
        const inWorker = `import { Worker } from "node:worker_threads";
            new Worker(${JSON.stringify(program)}, { eval: true });`;
        await runToExit(thread === "a worker" ? inWorker : program);
        assert.notEqual((await client.inspect(name)).holder, null);
    });
}

test("a lease outlasts an exit handler's signals that don't end the process", async () => {
    const program = `${CONNECT}
        import { spawn } from "node:child_process";
        const lease = await client.lock("signalled at the exit", { ttl }).acquire();
        const child = spawn("cat", { detached: true });
        process.on("SIGHUP", () => undefined);
        process.on("exit", () => {
            process.kill(-child.pid);
            for (const signal of [0, "SIGWINCH", "SIGHUP"]) process.kill(process.pid, signal);
            // This process leads no group.
            try { process.kill(-process.pid); } catch {}
            console.log(lease.isHeld());
        });
        process.exit();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true\n", errors);
});

test("a lease lasts through a late exit handler although the program measures", async () => {
    // The package signal-exit runs its handlers in this way, after all listeners.
    const program = `${CONNECT}
        (await import("fencelock")).measurements.subscribe(() => undefined);
        const lease = await client.lock("measured at the exit", { ttl }).acquire(), { emit } = process;
        process.emit = (event, ...rest) => {
            const result = emit.call(process, event, ...rest);
            if (event === "exit") console.log(lease.isHeld());
            return result;
        };
        process.exit();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true\n", errors);
});

test("the process exits although its server has died", async () => {
    const own = await startServer();
    const code = `${CONNECT} await client.lock("g", { ttl }).acquire(); console.log("held"); process.kill(${own.process.pid}, 9);`;
    const result = await run(own.url, `${code} process.on("exit", () => console.log("ends"));`);
    assert.deepEqual([result.code, result.signal, result.output], [0, null, "held\nends\n"]);
    await own.stop();
});

test("a garbage-collected lease is renewed with a warning, even if its client is unreachable too", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        const forget = async () => void (await (await connect()).lock("h", { ttl: ${RENEWED_TTL} }).acquire());
        const warning = new Promise((told) => process.on("warning", told));
        await forget();
        const ticking = setInterval(gc, 50);
        const { name, message } = await warning;
        console.log(name, message);
        console.log(await client.lock("h").acquire({ timeout: ${RENEWED_TTL + 500} }).catch(({ name }) => name));
        clearInterval(ticking);`,
        "--expose-gc",
        "--no-warnings",
    );
    assert.equal(result.code, 0, result.errors);
    assert.match(result.output, /^FencelockWarning .*discarded.*"h".*\nAcquireTimeoutError\n$/);
});

test("the signal of a garbage-collected lease aborts at the loss, and not before", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        const ticking = setInterval(gc, 20);
        const listen = async (name, options, told) => {
            const { signal } = await client.lock(name, options).acquire();
            signal.addEventListener("abort", ({ target }) => told(target.reason));
        };
        const lossOf = (name, options) => new Promise((told) => listen(name, options, told));
        const warning = new Promise((told) => process.once("warning", told));
        const refused = lossOf("i", { ttl });
        await warning;
        console.log(await Promise.race([refused, client.inspect("i").then(({ holders }) => holders.length)]));
        await client.forceRelease("i");
        for (const { name, lock, reason } of [await refused, await lossOf("j", { ttl: 1000, renew: false })]) {
            console.log(name, lock, reason);
        }
        clearInterval(ticking);`,
        "--expose-gc",
    );
    const expected = "1\nLockLostError i refused\nLockLostError j expired\n";
    assert.deepEqual([result.code, result.output], [0, expected], result.errors);
});

test("a wait of its own client ends a garbage-collected lease, and aborts its signal, but not a leader's", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        const ticking = setInterval(gc, 20);
        const listen = ({ signal }) => signal.addEventListener("abort", () => console.log(signal.reason.lock));
        const warning = new Promise((told) => process.once("warning", told));
        await client.election("leader", { ttl }).campaign().then(listen);
        await warning;
        await client.lock("leader").acquire({ timeout: 200 }).catch(() => console.log("leads"));
        await client.lock("cart", { ttl: ${RENEWED_TTL} }).acquire().then(listen);
        await client.lock("cart").using(() => console.log("acquired"));
        clearInterval(ticking);
        process.exit();`,
        "--expose-gc",
    );
    assert.deepEqual([result.code, result.output], [0, "leads\ncart\nacquired\n"], result.errors);
});

test("a using whose body only waits for the loss keeps its lease from being garbage-collected", async () => {
    const result = await run(
        server.url,
        `${CONNECT}
        let leads, reason;
        const lead = ({ signal }) => new Promise((end) => { leads = true; signal.addEventListener("abort", end); });
        client.lock("leader").using(lead).catch((error) => { reason = error.name; });
        while (!leads) await new Promise((later) => setTimeout(later, 10));
        for (let i = 0; i < 10; i++) { gc(); await new Promise((later) => setTimeout(later, 10)); }
        await client.forceRelease("leader");
        while (reason === undefined) await new Promise((later) => setTimeout(later, 10));
        console.log(reason);`,
        "--expose-gc",
    );
    assert.deepEqual([result.code, result.output], [0, "LockLostError\n"], result.errors);
});
