// Tests the WebAssembly module and its host: traps, the standby thread, clocks, other runtimes, and `memory:` stores.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import {
    closedPort,
    eventually,
    HANG_LIMIT,
    LONG_TTL,
    PACKAGE,
    RUNTIMES,
    run,
    STANDBY_TTL,
    serve,
    server,
    startServer,
} from "./server.mjs";

serve();
process.env.FENCELOCK_MODULE = "wasm";

const BEGIN = `import { createRequire } from "node:module";
    const inside = createRequire(${JSON.stringify(join(PACKAGE, "dist/wasm/"))});
    const { connect } = await import("fencelock");`;

test("a trap in the module ends every call and every lease, and the next call works", async () => {
    const program = `${BEGIN}
        const client = await connect();
        const lease = await client.lock("a", { ttl: ${LONG_TTL} }).acquire();
        const lost = new Promise((resolve) => lease.signal.addEventListener("abort", resolve));
        const waiting = client.lock("a").acquire().catch((error) => error);
        while ((await client.inspect("a")).waiters === 0);
        // A length beyond the input buffer makes the module trap.
        inside("./session.js").latestSession().runner.run((calls, now) => calls.inspect(1, 2 ** 30, now));
        await lost;
        console.log((await waiting).name, lease.isHeld(), lease.signal.reason.reason);
        console.log((await client.lock("after").acquire()).isHeld());
        await client.close();`;
    const { output, errors, code } = await run(server.url, program);
    assert.equal(output, "InternalError false expired\ntrue\n", errors);
    assert.equal(code, 0);
});

test("a full server causes the Redis client's class of error in a drop-in", async (t) => {
    const own = await startServer("--maxmemory", "1");
    t.after(own.stop);
    const program = `${BEGIN}
        const { Redis, ReplyError } = inside("ioredis");
        const { Mutex } = await import("fencelock/redis-semaphore");
        const redis = new Redis(${JSON.stringify(own.url)}, { enableOfflineQueue: false });
        await new Promise((resolve) => redis.once("ready", resolve));
        const error = await new Mutex(redis, "a", { acquireAttemptsLimit: 1 }).acquire().catch((error) => error);
        console.log(error instanceof ReplyError, error.kind, error.detail, error.message.slice(0, 3));
        redis.disconnect();`;
    const { output, errors } = await run(own.url, program);
    assert.equal(output, "true unavailable undefined OOM\n", errors);
});

test("a name's next address is used if the first is skipped, or accepts connections and never answers", async () => {
    const program = `${BEGIN}
        const net = inside("node:net");
        const silent = net.createServer((socket) => socket.destroy()).listen(${server.port}, "127.0.0.2");
        await new Promise((resolve) => silent.once("listening", resolve));
        const found = ["127.0.0.2", "127.0.0.1"].map((address) => ({ address, family: 4 }));
        const dns = inside("node:dns");
        const lookup = dns.lookup;
        dns.lookup = (host, options, done) => (host === "both.test" ? setImmediate(done, null, found) : lookup(host, options, done));
        const { dial } = inside("./sockets.js");
        const answers = (skip) => new Promise((resolve) => {
            const connection = dial({ host: "both.test", port: ${server.port}, skip }, {
                onOpen: () => connection.write(Buffer.from("PING\\r\\n")),
                onData: () => (connection.close(), resolve(true)),
                onBroken: () => resolve(false),
            });
        });
        console.log(await answers(1), await answers(), await answers(), await answers());
        silent.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true false true true\n", errors);
});

test("a waiter keeps its place while its event loop is blocked", async () => {
    const program = `${BEGIN}
        const client = await connect();
        await client.lock("place", { ttl: ${LONG_TTL}, renew: false }).acquire();
        const first = client.lock("place", { ttl: ${STANDBY_TTL} }).acquire();
        while ((await client.inspect("place")).waiters === 0);
        const { spawnSync } = await import("node:child_process");
        const second = \`import { connect } from "fencelock";
            const client = await connect();
            await new Promise((done) => setTimeout(done, ${1.5 * STANDBY_TTL}));
            await client.forceRelease("place");
            console.log(await client.lock("place").tryAcquire());\`;
        // The holder's lease ends during this blocking call, after the first waiter's queue position would have expired unattended.
        console.log(String(spawnSync(process.execPath, ["--input-type=module", "-e", second]).stdout).trim());
        console.log((await first).isHeld());
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "null\ntrue\n", errors);
});

test("a wait that times out while its event loop is blocked leaves the lock to the next waiter", async () => {
    const program = `${BEGIN}
        const client = await connect();
        await client.lock("overdue", { ttl: ${LONG_TTL}, renew: false }).acquire();
        const first = client.lock("overdue", { ttl: ${2 * HANG_LIMIT} }).acquire({ timeout: 3000 }).catch((error) => error);
        while ((await client.inspect("overdue")).waiters === 0);
        const { spawnSync } = await import("node:child_process");
        const second = \`import { connect } from "fencelock";
            const client = await connect();
            await new Promise((done) => setTimeout(done, 3000));
            await client.forceRelease("overdue");
            const lease = await client.lock("overdue").acquire();
            console.log(lease.name);
            await client.close();\`;
        console.log(String(spawnSync(process.execPath, ["--input-type=module", "-e", second]).stdout).trim());
        console.log((await first).name);
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "overdue\nAcquireTimeoutError\n", errors);
});

test("a short lease has the standby although a long one was there before", async () => {
    const program = `${BEGIN}
        const client = await connect();
        const long = await client.lock("long", { ttl: 3_600_000 }).acquire();
        await client.lock("short", { ttl: 1500 }).using(() => {}).catch(() => {});
        // Meanwhile the standby finds only the long lease.
        await new Promise((done) => setTimeout(done, 2000));
        const short = await client.lock("short", { ttl: ${STANDBY_TTL} }).acquire();
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${STANDBY_TTL});
        console.log(long.isHeld(), short.isHeld());
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true true\n", errors);
});

test("an exit handler releases a lease although the server has forgotten its scripts", async () => {
    const program = `${BEGIN}
        const client = await connect();
        await client.lock("exit").using(() => {});
        const lease = await client.lock("exit", { ttl: 600_000 }).acquire();
        process.on("exit", () => void lease.release());
        const socket = (await import("node:net")).connect(${server.port}, "127.0.0.1");
        socket.on("data", () => process.exit()).write("SCRIPT FLUSH\\r\\n");`;
    const { code, errors } = await run(server.url, program);
    assert.equal(code, 0, errors);
    await eventually(async () => (await server.command("EXISTS exit")) === ":0", "the release");
});

test("a lease lasts through the exit handlers, and is then left to expire", async () => {
    const program = `${BEGIN}
        const lease = await (await connect()).lock("kept", { ttl: 600_000 }).acquire();
        process.on("exit", () => console.log(lease.isHeld()));`;
    const { output, errors } = await run(server.url, program);
    assert.deepEqual([output, await server.command("EXISTS kept")], ["true\n", ":1"], errors);
});

test("a module of another version is refused", async () => {
    const program = `${BEGIN}
        inside("./exports.js").VERSION = 8;
        await connect().catch((error) => console.log(error.name, error.message));`;
    const { output, errors } = await run(server.url, program);
    assert.match(
        output,
        /^UnsupportedError .*speaks version 7 of its interface, and this package 8; install both/,
        errors,
    );
});

test("a runtime that denies network access gives an error that names the permission", async () => {
    const program = `import { connect } from ${JSON.stringify(join(PACKAGE, "dist/index.mjs"))};
        await connect("redis://127.0.0.1:${await closedPort()}").catch((error) => console.log(error.name, error.message));`;
    const options = ["run", "--allow-env", "--allow-read", "--no-prompt", "--unstable-detect-cjs", "-"];
    const { stdout, stderr } = spawnSync(join(RUNTIMES, "deno"), options, { input: program, encoding: "utf8" });
    assert.match(stdout, /^UnavailableError .*(--allow-net|net access)/, stderr);
});

for (const [runtime, ...options] of [
    ["bun", "run", "-"],
    ["deno", "run", "--allow-env", "--allow-read", "--allow-net", "--no-prompt", "--unstable-detect-cjs", "-"],
] as [string, ...string[]][]) {
    test(`${runtime} has the channels, and measurements at its exit`, () => {
        const input = `import { subscribe } from "node:diagnostics_channel";
            import { connect } from ${JSON.stringify(join(PACKAGE, "dist/index.mjs"))};
            subscribe("tracing:fencelock:acquire:asyncEnd", ({ outcome }) => console.log(outcome));
            subscribe("fencelock:measurements", (all) => {
                all.filter(({ name }) => name === "fencelock.hold.duration").forEach(({ name }) => console.log(name));
            });
            await (await connect(${JSON.stringify(server.url)})).lock("c").using(() => 0);`;
        const { stdout, stderr, status } = spawnSync(join(RUNTIMES, runtime), options, {
            input,
            encoding: "utf8",
            timeout: HANG_LIMIT,
        });
        assert.deepEqual([stdout, status], ["acquired\nfencelock.hold.duration\n", 0], stderr);
    });
}

test("a machine that has slept for longer than the TTL has lost its leases", async () => {
    const program = `const { now } = Date;
        let ahead = 0;
        Date.now = () => now() + ahead;
        ${BEGIN}
        const client = await connect();
        const lease = await client.lock("b").acquire();
        ahead = -3_600_000;
        console.log(lease.isHeld());
        // As in a real sleep, only the wall clock advances.
        ahead += 60_000;
        console.log(lease.isHeld(), lease.signal.aborted && lease.signal.reason.reason);
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true\nfalse expired\n", errors);
});

test("clients of memory: URLs share a store by its name, and wake each other", async () => {
    const program = `${BEGIN}
        const [one, two, apart] = await Promise.all(["a", "a", "b"].map((name) => connect(\`memory:\${name}\`)));
        // No renewal and no poll is due before the hang limit.
        const lock = (client) => client.lock("x", { ttl: 3_600_000 });
        const first = await lock(one).acquire();
        console.log(await lock(two).tryAcquire(), (await lock(apart).tryAcquire()).isHeld());
        let waiting;
        setTimeout(() => (waiting = lock(two).acquire()));
        while ((await one.inspect("x")).waiters === 0);
        await first.release();
        const second = await waiting;
        const lost = new Promise((resolve) => second.signal.addEventListener("abort", resolve));
        const alive = setInterval(() => {}, 1000);
        await one.forceRelease("x");
        await lost;
        clearInterval(alive);
        console.log(second.fence > first.fence, second.signal.reason.reason);
        await one.close();
        console.log((await lock(one).acquire().catch((error) => error)).name, (await lock(two).acquire()).isHeld());`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "null true\ntrue refused\nClosedError true\n", errors);
});

test("leases of several memory: clients outlast a blocked event loop", async () => {
    const program = `${BEGIN}
        const clients = [await connect("memory:"), await connect("memory:")];
        const leases = await clients[0].lockAll(clients.map((client, at) => client.lock(\`x\${at}\`, { ttl: ${STANDBY_TTL} }))).acquire();
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${STANDBY_TTL});
        console.log(...leases.map((lease) => lease.isHeld()), await clients[0].lock("x1").tryAcquire());`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true true null\n", errors);
});

test("a drop-in takes a lock with a chosen identifier on memory:", async () => {
    const program = `${BEGIN}
        const { Mutex } = await import("fencelock/redis-semaphore");
        const [memory, redis] = [await connect("memory:"), await connect()];
        console.log(await new Mutex(memory, "a", { identifier: "x" }).tryAcquire(), memory.expirySupport, redis.expirySupport);`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true lease stored\n", errors);
});

test("the module says when the standby takes over, and pairs send the standby few messages", async () => {
    const program = `${BEGIN}
        const client = await connect();
        const session = inside("./session.js").latestSession();
        const { runner } = session;
        const seconds = () => runner.query((wasm, now) => Math.round((wasm.takeover_at() - now) / 1000));
        await client.lock("when", { ttl: 600_000, renew: false }).tryAcquire();
        console.log(runner.state.checkAt, seconds());
        // Two thirds of the TTL, less the allowance for clock drift, and a twentieth.
        const begun = performance.now();
        const lease = await client.lock("renewed", { ttl: 600_000 }).tryAcquire();
        console.log(seconds() + (performance.now() - begun) / 1000 > 400 && seconds() <= 430, runner.state.checkAt <= runner.query((wasm) => wasm.takeover_at()));
        await lease.release();
        console.log(seconds());
        let messages = 0;
        const { scheduleCheck } = session;
        session.scheduleCheck = (at) => scheduleCheck.call(session, at, messages++);
        for (let pair = 0; pair < 200; pair++) await client.lock("pair", { ttl: ${LONG_TTL} }).using(() => {});
        console.log(messages > 0 && messages < 5);
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "Infinity Infinity\ntrue true\nInfinity\ntrue\n", errors);
});

test("the standby leaves a late program the time in which it catches up", async () => {
    const program = `${BEGIN}
        const client = await connect();
        await client.lock("late", { ttl: 600_000, renew: false }).tryAcquire();
        client.lock("late").acquire({ timeout: 600_000 }).catch(() => undefined);
        while ((await client.inspect("late")).waiters === 0);
        inside("./session.js").latestSession().runner.query((wasm, now) => {
            const late = now + 60_000;
            wasm.catch_up(late);
            // The time to catch up, and a twentieth of the TTL.
            console.log(Math.round(wasm.takeover_at() - late));
        });
        process.exit();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "600\n", errors);
});
