import assert from "node:assert/strict";
import { test } from "node:test";
import {
    AcquireTimeoutError,
    connect,
    DistributedLock,
    InvalidArgumentError,
    type Lease,
    NotHeldError,
} from "fencelock";
import { assertWithin, client, run, serve, server } from "./server.mjs";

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

test("acquire rejects at the given timeout", async () => {
    const holder = await client.lock("b").acquire();
    const lock = new DistributedLock("b", { client, timeout: 30 });
    await assert.rejects(lock.acquire(), AcquireTimeoutError);
    await holder.release();
});

test("the default timeout is 8 s", async () => {
    const holder = await client.lock("c").acquire();
    const begun = performance.now();
    await assert.rejects(new DistributedLock("c", { client }).acquire(), AcquireTimeoutError);
    const took = performance.now() - begun;
    assert.ok(took > 7900, `${took}`);
    assertWithin(took, 18_000);
    await holder.release();
});

test("a release after a timeout does not free what another function holds", async () => {
    const lock = new DistributedLock("d", { client, timeout: 1000 });
    let letGo = () => {};
    const holds = new Promise<void>((resolve) => {
        letGo = resolve;
    });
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
    const lock = new DistributedLock("e", { client });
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
        `import net from "node:net";
        // The WebAssembly module dials through node:net, so its connections can go to the test's server.
        process.env.FENCELOCK_MODULE = "wasm";
        const { connect } = net;
        const dialed = new Set();
        net.connect = (options) => {
            dialed.add(options.host + ":" + options.port);
            return connect({ ...options, host: "127.0.0.1", port: ${server.port} });
        };
        const { DistributedLock } = await import("fencelock");
        for (const name of ["h", "i"]) {
            const lock = new DistributedLock(name, { timeout: 0 });
            await lock.acquire();
            await lock.release();
        }
        console.log(...dialed);`,
    );
    assert.deepEqual([result.code, result.output], [0, "localhost:6379\n"], result.errors);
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
