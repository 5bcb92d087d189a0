// What may be wrong with the WebAssembly module, or with its host.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { eventually, LIMIT, PACKAGE, run, serve, server } from "./server.mjs";

serve();
process.env.FENCELOCK_MODULE = "wasm";

const RUNTIMES = join(process.env.CARGO_TARGET_DIR ?? join(PACKAGE, "../target"), "tools/runtimes/node_modules/.bin");

const BEGIN = `import { createRequire } from "node:module";
    const inside = createRequire(${JSON.stringify(join(PACKAGE, "dist/wasm/"))});
    const { connect } = await import("fencelock");`;

test("a bug in the module ends every call and every lease, and the next call works", async () => {
    const program = `${BEGIN}
        const client = await connect();
        const lease = await client.lock("a", { ttl: 300 }).acquire();
        const lost = new Promise((resolve) => lease.signal.addEventListener("abort", resolve));
        const waiting = client.lock("a").acquire().catch((error) => error);
        while ((await client.inspect("a")).waiters === 0);
        // More than there is.
        inside("./session.js").latestSession().runner.run((calls, now) => calls.inspect(1, 2 ** 30, now));
        await lost;
        console.log((await waiting).name, lease.isHeld(), lease.signal.reason.reason);
        console.log((await client.lock("a").acquire()).isHeld());
        await client.close();`;
    const { output, errors, code } = await run(server.url, program);
    assert.equal(output, "InternalError false expired\ntrue\n", errors);
    assert.equal(code, 0);
});

test("a waiter keeps its place while its event loop is blocked", async () => {
    const program = `${BEGIN}
        const client = await connect();
        const held = await client.lock("place", { ttl: 4500, renew: false }).acquire();
        const first = client.lock("place", { ttl: 3000 }).acquire();
        while ((await client.inspect("place")).waiters === 0);
        const { spawnSync } = await import("node:child_process");
        const second = \`import { connect } from "fencelock";
            const client = await connect();
            console.log((await client.lock("place").acquire({ timeout: 6000 }).catch((error) => error)).name);\`;
        // The holder's lease ends meanwhile, later than the first waiter's last heartbeat promises.
        console.log(String(spawnSync(process.execPath, ["--input-type=module", "-e", second]).stdout).trim());
        console.log((await first).isHeld(), held.isHeld());
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "AcquireTimeoutError\ntrue false\n", errors);
});

test("a wait that times out while its event loop is blocked leaves the lock to the next waiter", async () => {
    const program = `${BEGIN}
        const client = await connect();
        await client.lock("overdue", { ttl: 2500, renew: false }).acquire();
        const first = client.lock("overdue", { ttl: 60_000 }).acquire({ timeout: 1000 }).catch((error) => error);
        while ((await client.inspect("overdue")).waiters === 0);
        const { spawnSync } = await import("node:child_process");
        const second = \`import { connect } from "fencelock";
            const client = await connect();
            const lease = await client.lock("overdue").acquire({ timeout: 5000 }).catch((error) => error);
            console.log(lease.name);
            await client.close();\`;
        console.log(String(spawnSync(process.execPath, ["--input-type=module", "-e", second]).stdout).trim());
        console.log((await first).name);
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "overdue\nAcquireTimeoutError\n", errors);
});

test("a short lease is guarded although a long one was there before", async () => {
    const program = `${BEGIN}
        const client = await connect();
        const long = await client.lock("long", { ttl: 3_600_000 }).acquire();
        await client.lock("short", { ttl: 1500 }).using(() => {});
        // Meanwhile the guard finds only the long lease.
        await new Promise((done) => setTimeout(done, 2000));
        const short = await client.lock("short", { ttl: 1500 }).acquire();
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3000);
        console.log(long.isHeld(), short.isHeld());
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true true\n", errors);
});

test("process.exit() releases a lease although the server has forgotten its scripts", async () => {
    const program = `${BEGIN}
        const client = await connect();
        await client.lock("exit").using(() => {});
        await client.lock("exit", { ttl: 600_000 }).acquire();
        const socket = (await import("node:net")).connect(${server.port}, "127.0.0.1");
        socket.on("data", () => process.exit()).write("SCRIPT FLUSH\\r\\n");`;
    const { code, errors } = await run(server.url, program);
    assert.equal(code, 0, errors);
    await eventually(async () => (await server.ask("EXISTS exit")) === ":0", "the release");
});

test("a module of another version is refused", async () => {
    const program = `${BEGIN}
        inside("./exports.js").VERSION = 4;
        await connect().catch((error) => console.log(error.name, error.message));`;
    const { output, errors } = await run(server.url, program);
    assert.match(
        output,
        /^UnsupportedError .*speaks version 3 of its interface, and this package 4; install both/,
        errors,
    );
});

test("a runtime without the permission to connect says so", () => {
    const program = `import { connect } from ${JSON.stringify(join(PACKAGE, "dist/index.mjs"))};
        await connect("redis://127.0.0.1:1", { connectTimeout: 2000 }).catch((error) => console.log(error.name, error.message));`;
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
            timeout: LIMIT,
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
        // The runtime's own clock stands still meanwhile.
        ahead += 60_000;
        console.log(lease.isHeld(), lease.signal.aborted && lease.signal.reason.reason);
        await client.close();`;
    const { output, errors } = await run(server.url, program);
    assert.equal(output, "true\nfalse expired\n", errors);
});
