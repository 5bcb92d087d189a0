import assert from "node:assert/strict";
import { hostname } from "node:os";
import { test } from "node:test";
import {
    AcquireTimeoutError,
    connect,
    DistributedLock,
    InvalidArgumentError,
    type Lease,
    Lock,
    NotHeldError,
} from "fencelock";
import { client, HANG_LIMIT, LONG_TTL, LONG_WAIT, memory, run, serve, server } from "./server.mjs";

serve();

test("acquire and release resolve to true", async () => {
    const lock = new DistributedLock("a", { url: server.url });
    assert.equal(lock.lease, null);
    assert.equal(await lock.acquire(), true);
    assert.equal((lock.lease as Lease | null)?.isHeld(), true);
    assert.equal((await client.inspect("a")).holders.length, 1);
    assert.equal(await lock.release(), true);
    assert.deepEqual((await client.inspect("a")).holders, []);
    await assert.rejects(lock.release(), NotHeldError);
});

test("the holder shows its label, or else its host and process", async () => {
    for (const label of ["billing", undefined]) {
        const lock = new DistributedLock("labelled", { client, label });
        await lock.acquire();
        assert.equal((await client.inspect("labelled")).holder?.label, label ?? `${hostname()} pid=${process.pid}`);
        await lock.release();
    }
    assert.throws(() => new DistributedLock("labelled", { label: "x".repeat(129) }), /128 bytes/);
});

test("acquire rejects at the given timeout", async (t) => {
    const holder = await memory.lock("b").acquire();
    const lock = new DistributedLock("b", { client: memory, timeout: 30 });
    const acquire = t.mock.method(Lock.prototype, "acquire");
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    assert.deepEqual(acquire.mock.calls[0]?.arguments, [{ timeout: 30 }]);
    await holder.release();
});

test("the default timeout of 12 s outlasts a recovery pause, and the default TTL of a crashed holder", async (t) => {
    const [create, acquire] = [t.mock.method(client, "lock"), t.mock.method(Lock.prototype, "acquire")];
    const lock = new DistributedLock("c", { client });
    await lock.acquire();
    await lock.release();
    assert.deepEqual(create.mock.calls.at(-1)?.arguments, ["c", { ttl: 4000, label: undefined, maxHold: undefined }]);
    assert.deepEqual(acquire.mock.calls[0]?.arguments, [{ timeout: 12_000 }]);
});

test("a release after a timeout does not free what another function holds", async () => {
    const lock = new DistributedLock("d", { client: memory, timeout: 30 });
    const { promise: holds, resolve: letGo } = Promise.withResolvers<void>();
    const first = (async () => {
        await lock.acquire();
        await holds;
        assert.ok(lock.lease?.isHeld());
        return lock.release();
    })();
    const second = (async () => {
        try {
            await lock.acquire();
        } finally {
            await assert.rejects(lock.release(), NotHeldError);
        }
    })();
    await assert.rejects(second, AcquireTimeoutError);
    letGo();
    assert.equal(await first, true);
});

test("many functions that share one object take turns", async () => {
    const lock = new DistributedLock("e", { client, ttl: LONG_TTL, timeout: LONG_WAIT });
    let inside = 0;
    const section = async () => {
        await lock.acquire();
        try {
            inside += 1;
            assert.equal(inside, 1);
            await new Promise((next) => setImmediate(next));
        } finally {
            inside -= 1;
            await lock.release();
        }
    };
    await Promise.all(Array.from({ length: 20 }, section));
});

test("a release by an unidentified caller frees the held lease", async () => {
    const lock = new DistributedLock("f", { client });
    const begin = async () => {
        await Promise.resolve();
        await lock.acquire();
    };
    await begin();
    assert.equal(await lock.release(), true);
});

test("invalid names and options are refused", async () => {
    assert.throws(() => new DistributedLock("g", { url: server.url, client }), InvalidArgumentError);
    assert.throws(() => new DistributedLock("g", { client, timeout: -1 }), /timeout is -1/);
    assert.throws(() => new DistributedLock("", { client }), /the name is empty/);
    // biome-ignore lint/suspicious/noExplicitAny: a program without types may pass anything.
    const make = (options: any) => () => new DistributedLock("g", options);
    assert.throws(make({ client, retry: 1 }), /DistributedLock\("g"\) has no option "retry"/);
    assert.throws(make({ client, lockTimeout: 1 }), /give ttl/);
    assert.throws(make({ client: connect(server.url).then((client) => client.close()) }), /await connect\(\)/);
    assert.throws(make(200), /options of .* are 200; .*\{ timeout: 200 \}/);
    // biome-ignore lint/suspicious/noExplicitAny: a program without types may pass anything.
    const lock = new DistributedLock("g", { client }) as any;
    await assert.rejects(lock.acquire({ timeout: 200 }), /new DistributedLock\(name, \{ timeout \}\)/);
    await assert.rejects(lock.acquire(200), InvalidArgumentError);
});

test("without a URL it falls back to localhost, and warns once", async () => {
    const result = await run(
        "",
        `import { DistributedLock, Lock } from "fencelock";
        // The stub keeps the test away from a Redis that may really run at the default address.
        Lock.prototype.acquire = async function () { console.log(this.client.server); };
        for (const name of ["h", "i"]) await new DistributedLock(name).acquire();`,
    );
    assert.deepEqual([result.code, result.output], [0, "redis://localhost:6379/0\n".repeat(2)], result.errors);
    assert.equal(
        result.errors.match(/FencelockWarning: DistributedLock uses redis:\/\/localhost:6379\/0/g)?.length,
        1,
        result.errors,
    );
});

test("FENCELOCK_URL may be set after the lock was created, as dotenv does", async () => {
    const result = await run(
        "",
        `import { connect, DistributedLock } from "fencelock";
        const lock = new DistributedLock("j");
        process.env.FENCELOCK_URL = ${JSON.stringify(server.url)};
        await lock.acquire();
        const client = await connect();
        console.log((await client.inspect("j")).holders.length > 0);`,
    );
    assert.deepEqual([result.code, result.output, result.errors], [0, "true\n", ""]);
});

test("a timeout and its release need no global that test frameworks replace or remove", async () => {
    const program = `import { createRequire } from "node:module";
        const require = createRequire(process.cwd() + "/");
        const { connect } = require("fencelock");
        const client = await connect();
        // Only DistributedLock and the file that captures its timers are loaded again, with globals that never call back.
        const file = require.resolve("./dist/api/distributed.js");
        delete require.cache[file];
        delete require.cache[require.resolve("./dist/base/globals.js")];
        const [{ setImmediate, queueMicrotask }, { nextTick }] = [globalThis, process];
        globalThis.queueMicrotask = process.nextTick = () => {};
        delete globalThis.setImmediate;
        const { DistributedLock } = require(file);
        Object.assign(globalThis, { setImmediate, queueMicrotask });
        process.nextTick = nextTick;
        const lock = new DistributedLock("faked", { client, ttl: ${LONG_TTL}, timeout: 0 });
        const inNextPass = (work) => new Promise((done) => setImmediate(() => done(work())));
        await inNextPass(() => lock.acquire());
        console.log(await inNextPass(() => lock.acquire().catch((error) => error.name)));
        console.log(await inNextPass(() => lock.release()));`;
    const result = await run("memory:", program);
    assert.equal(result.output, "AcquireTimeoutError\ntrue\n", result.errors);
});

test("maxHold frees the lock", async () => {
    const lock = new DistributedLock("max-hold", { client, ttl: LONG_TTL, maxHold: 500 });
    await lock.acquire();
    await using _next = await client.lock("max-hold").acquire({ timeout: HANG_LIMIT });
    await assert.rejects(lock.release(), { name: "LockLostError", reason: "max_hold" });
});

for (const [kind, lock, warning] of [
    ["a shared object", "shared", /^lock "missed": the function that acquired it has ended without release\(\)/],
    ["an object of its own", "create()", /discarded without release/],
] as const) {
    test(`a function that ends without releasing ${kind} is logged, but not while it runs`, async () => {
        const program = `import { DistributedLock, setLog } from "fencelock";
            import { setImmediate as nextPass } from "node:timers/promises";
            const logged = [];
            setLog(({ message }) => logged.push(message));
            const create = () => new DistributedLock("missed", { ttl: ${LONG_TTL} });
            const shared = create();
            const request = (handle) => new Promise((done) => setImmediate(() => handle(${lock}).then(() => done())));
            for (const releases of [true, true, false]) {
                await request(async (lock) => {
                    await lock.acquire();
                    for (let round = 0; round < 3; round += 1) await nextPass(gc());
                    if (logged.length > 0) throw new Error(logged[0]);
                    if (releases) await lock.release();
                });
            }
            const end = Date.now() + ${HANG_LIMIT};
            while (logged.length === 0 && Date.now() < end) await nextPass(gc());
            console.log(logged[0], shared.name);`;
        const result = await run("memory:", program, "--expose-gc");
        assert.match(result.output, warning, result.errors);
    });
}
