import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, connect, DistributedLock, InvalidArgumentError, Lock, setLog, UnavailableError } from "fencelock";
import Redlock4 from "fencelock/redlock4";
import { aborted, client, eventually, memory, serve, server, startServer } from "./server.mjs";

serve();

/** Returns a validator for an InvalidArgumentError whose message matches all patterns. */
function refusal(...parts: RegExp[]) {
    return (error: unknown) => {
        assert.ok(error instanceof InvalidArgumentError, String(error));
        for (const part of parts) {
            assert.match(error.message, part);
        }
        return true;
    };
}

// biome-ignore lint/suspicious/noExplicitAny: these tests pass what a program without types may pass.
type Any = any;

test("lock() refuses invalid arguments at once, with advice", () => {
    const lock = (options: Any) => () => client.lock("a", options);
    assert.throws(lock({ timeout: 5 }), refusal(/no option "timeout"/, /ttl/, /acquire\(\{ timeout \}\)/));
    assert.throws(lock({ retryCount: 5 }), refusal(/waiters don't poll/));
    assert.throws(lock({ lockTimeout: 5 }), refusal(/give ttl/));
    assert.throws(lock({ TTL: 5 }), refusal(/there are ttl, renew, maxHold, label, minReplicas/));
    assert.throws(lock({ constructor: 5 }), refusal(/no option "constructor"/));
    assert.throws(lock({ ttl: 10 }), refusal(/10ms/, /50 ms/));
    assert.throws(lock({ ttl: 7_200_000 }), refusal(/unit/));
    assert.throws(lock({ ttl: "10s" }), refusal(/ttl is of type string; give ms as a number/));
    assert.throws(lock({ ttl: Number.NaN }), refusal(/ttl is NaN/));
    assert.throws(lock({ ttl: Number.POSITIVE_INFINITY }), refusal(/finite/));
    assert.throws(lock({ maxHold: -1 }), refusal(/maxHold is -1/));
    assert.throws(lock({ linger: 5000 }), refusal(/linger is 5s/));
    assert.throws(lock({ renew: "no" }), refusal(/true or false/));
    assert.throws(lock({ label: "x".repeat(129) }), refusal(/128 bytes/));
    assert.throws(lock(5000), refusal(/the options of lock\(\) are 5000/, /\{ ttl: 5000 \} \(ms\)/));
    assert.throws(lock(null), refusal(/give them by name/));
    assert.throws(() => client.lock(["a"] as Any), refusal(/the name is an array; give a string/));
    assert.throws(() => client.lock(""), refusal(/the name is empty/));
    assert.throws(() => client.lock("\ud800"), refusal(/lone surrogates/));
    client.lock("a", { ttl: undefined, renew: undefined, maxHold: undefined, label: undefined });
});

test("a time that is not finite is refused with what its option means when it is left out", async () => {
    const [usual, unlimited] = [refusal(/leave it out for the default$/), refusal(/leave it out for no limit$/)];
    const lock = client.lock("times");
    for (const ms of [Number.NaN, Number.POSITIVE_INFINITY, -1]) {
        assert.throws(() => client.lock("times", { ttl: ms }), usual);
        assert.throws(() => client.lock("times", { linger: ms }), usual);
        assert.throws(() => new DistributedLock("times", { client, timeout: ms }), usual);
        await assert.rejects(connect(server.url, { responseTimeout: ms }), usual);
        await assert.rejects(lock.tryAcquire({ within: ms }), usual);
        await assert.rejects(client.close({ grace: ms }), usual);
        assert.throws(() => client.lock("times", { maxHold: ms }), unlimited);
        await assert.rejects(lock.acquire({ timeout: ms }), unlimited);
    }
});

test("acquire() refuses invalid arguments, and sends nothing", async () => {
    const lock = client.lock("b");
    const acquire = (options: Any) => lock.acquire(options);
    await assert.rejects(acquire(5000), refusal(/the options of acquire\(\) are 5000/, /\{ timeout: 5000 \} \(ms\)/));
    await assert.rejects(acquire({ timeout: -1 }), refusal(/timeout is -1/));
    await assert.rejects(acquire({ timeout: Number.NaN }), refusal(/timeout is NaN/));
    await assert.rejects(acquire({ timeout: Number.POSITIVE_INFINITY }), refusal(/leave it out for no limit/));
    await assert.rejects(acquire({ timeout: 5n }), refusal(/of type bigint/));
    await assert.rejects(acquire({ ttl: 5 }), refusal(/client\.lock\(\)/));
    await assert.rejects(acquire({ signal: {} }), refusal(/AbortSignal/));
    await assert.rejects(acquire(new AbortController().signal), refusal(/acquire\(\{ signal \}\)/));
    await assert.rejects(lock.tryAcquire({ timeout: 5 } as Any), refusal(/no option "timeout"/, /within/));
    await assert.rejects(client.close({ grace: -1 }), refusal(/grace is -1/));
    await assert.rejects((lock as Any).using({ timeout: 5 }), refusal(/no function to run/));
    await assert.rejects((lock as Any).using(), refusal(/no function to run/));
    await assert.rejects(
        lock.using({ ttl: 5 } as Any, () => 1),
        refusal(/using\(\) has no option "ttl"/),
    );
    assert.deepEqual((await client.inspect("b")).holders, []);
});

test("a lazy client is created without a server, and a wrong URL is refused at once", async () => {
    const stopped = await startServer();
    await stopped.stop();
    const lazy = await connect(stopped.url, { lazy: true });
    await assert.rejects(lazy.lock("a").acquire({ timeout: 300 }), UnavailableError);
    await lazy.close();
    await assert.rejects(connect("redis://h/one", { lazy: true }), refusal(/database/));
    const there = await connect(` "${server.url}"\r\n`, { lazy: true });
    await there.lock("lazy").using(async (lease) => assert.ok(lease.isHeld()));
    await there.close();
});

test("connect() refuses invalid arguments", async () => {
    const { FENCELOCK_URL: before } = process.env;
    try {
        delete process.env.FENCELOCK_URL;
        await assert.rejects(connect(), refusal(/FENCELOCK_URL is not set/, /redis:\/\//));
        process.env.FENCELOCK_URL = "";
        await assert.rejects(connect(), refusal(/FENCELOCK_URL is not set/));
        process.env.FENCELOCK_URL = server.url;
        await (await connect()).close();
    } finally {
        delete process.env.FENCELOCK_URL;
        if (before !== undefined) {
            process.env.FENCELOCK_URL = before;
        }
    }
    const with_ = (options: Any) => connect(server.url, options);
    await assert.rejects(with_({ timeout: 5 }), refusal(/connectTimeout and responseTimeout/));
    await assert.rejects(with_({ tls: {} }), refusal(/tlsCa/));
    await assert.rejects(with_({ tlsCa: "-----BEGIN nothing" }), refusal(/rediss:/));
    await assert.rejects(with_({ tlsCa: 5 }), refusal(/a path, or PEM/));
    await assert.rejects(with_({ connectTimeout: 0 }), refusal(/connect_timeout/));
    await assert.rejects(connect({ url: server.url } as Any), refusal(/connect\(url, options\)/));
    const redis = { sendCommand: () => undefined };
    await assert.rejects(connect(redis as Any), refusal(/ioredis/, /redis:\/\//));
    assert.throws(() => new DistributedLock("a", redis as Any), refusal(/ioredis/, /\{ client: redis \}/));
    assert.throws(() => new DistributedLock("a", server.url as Any), refusal(/\{ url \}/));
    assert.throws(() => new DistributedLock("a", client as Any), refusal(/\{ client \}/));
    await assert.rejects(connect("localhost", 6379 as Any), refusal(/redis:\/\//));
    await assert.rejects(with_({ password: "sesame" }), refusal(/redis:\/\/user:password@/));
    await assert.rejects(connect(5 as Any), refusal(/the URL is 5; give a string/));
    await assert.rejects(connect("localhost:6379"), refusal(/redis:\/\//));
    assert.throws(() => new (Client as Any)(server.url), refusal(/await connect\(url\)/));
    assert.throws(() => new (Lock as Any)("a"), refusal(/client\.lock\(/));
});

test("a prefix separates clients, and is not part of a lease's name", async () => {
    const own = await connect(server.url, { prefix: "p:" });
    const lease = await own.lock("c").acquire();
    assert.equal(lease.name, "c");
    assert.deepEqual((await client.inspect("c")).holders, []);
    assert.equal((await client.inspect("p:c")).holders[0]?.fence, lease.fence);
    await lease.release();
    await own.close();
});

test("errors and inspect() do not show the password", async () => {
    const url = server.url.replace("redis://", "redis://nobody:sesame@");
    const shown: unknown[] = [];
    await assert.rejects(connect(url), (error: Error) => {
        shown.push(error.message, error.stack);
        return true;
    });
    const { inspect } = await import("node:util");
    shown.push(client.server, inspect(client));
    assert.ok(!shown.some((text) => String(text).includes("sesame")), String(shown));
    assert.match(inspect(client), /^Client \{ redis:\/\/127\.0\.0\.1:\d+\/0 \}$/);
});

test("a connection string in another place shows no password", async (t) => {
    const { inspect } = await import("node:util");
    const shown: unknown[] = [];
    let losses = 0;
    setLog((record) => {
        shown.push(record);
        losses += Number(record.message === "lease lost");
    });
    t.after(() => setLog(undefined));
    const failureOf = async (call: () => unknown) =>
        assert.rejects(
            async () => call(),
            (error) => shown.push(error) > 0,
        );
    for (const text of ["redis://user:sesame@host", "host=db password=sesame", "Server=db;Pwd=sesame"]) {
        const lock = memory.lock(text, { label: text });
        const lease = await lock.acquire();
        shown.push(lock, lease, new DistributedLock(text), memory.lockAll([text]), memory.election(text));
        await failureOf(() => lock.acquire({ timeout: 10 }));
        await failureOf(() => new DistributedLock(text, { ttl: text as Any }));
        await failureOf(() => memory.lockAll([text, text]));
        await failureOf(() => memory.adopt(text));
        await failureOf(() => new Redlock4([memory], { retryCount: 0 }).lock(text, 1000));
        await failureOf(() => new Redlock4([memory]).lock("a", text as Any));
        for (const option of ["tlsMinVersion", "tlsServerName", "tlsCa", "tlsCert", "connectTimeout"]) {
            await failureOf(() =>
                connect(server.url.replace("redis", "rediss"), {
                    connectTimeout: 100,
                    [option]: text,
                }),
            );
        }
        await memory.forceRelease(text);
        await failureOf(() => lease.renew());
    }
    await eventually(() => losses > 0, "the record");
    assert.deepEqual(
        shown.map((one) => inspect(one, { depth: 9 })).filter((text) => text.includes("sesame")),
        [],
    );
    assert.match(inspect(memory.lock("user:ann@example.com")), /name: 'user:ann@example.com'/);
});

test("setLog sends the log to the given listener", async () => {
    const records: string[] = [];
    assert.throws(() => setLog(5 as Any), refusal(/setLog/));
    assert.throws(() => setLog(undefined, "loud" as Any), refusal(/trace/));
    setLog(({ level, message, fields }) => records.push(`${level} ${message} ${fields.lock}`));
    try {
        const lease = await client.lock("d").acquire();
        await client.forceRelease("d");
        await aborted(lease.signal);
        // The signal may notice the loss before the engine logs it.
        await eventually(() => records.length > 0, "the record");
        assert.deepEqual(records, ["warn lease lost d"]);
    } finally {
        setLog(undefined);
    }
});

test("locks with the same options have their own names", async () => {
    const [first, second, third] = ["same-1", "same-2", "same-3"].map((name) => client.lock(name, { label: "same" }));
    assert.ok(first && second && third);
    const held = () =>
        Promise.all([first, second, third].map(async ({ name }) => (await client.inspect(name)).holders.length));
    assert.deepEqual(await second.using(held), [0, 1, 0]);
    assert.deepEqual(await client.lockAll([third, second]).using(held), [0, 1, 1]);
    const lease = await third.tryAcquire();
    assert.deepEqual(await held(), [0, 0, 1]);
    await lease?.release();
    assert.throws(() => client.lock("", { label: "same" }), refusal(/the name is empty/));
});

test("each lock has the options that it was created with", async () => {
    const options = { label: "" };
    const locks = Array.from({ length: 50 }, (_, at) => {
        options.label = `label-${at % 25}`;
        return client.lock(`labelled-${at}`, options);
    });
    for (const [at, lock] of locks.entries()) {
        const { holder } = await lock.using(() => client.inspect(lock.name));
        assert.equal(holder?.label, `label-${at % 25}`);
    }
});

test("lists of names and of servers, as redlock takes them, get advice", async () => {
    assert.throws(() => client.lock(["a"] as never, 5000 as never), /lockAll/);
    assert.throws(() => new DistributedLock(["a", "b"] as never), /lockAll/);
    await assert.rejects(connect(["memory:", "memory:"] as never), /not a majority/);
    assert.throws(() => new DistributedLock("a", { url: ["memory:"] as never }), /not a majority/);
});

test("a function that a call would never run is refused", async () => {
    const lock = client.lock("unrun");
    const advice = refusal(/runs no function.*using/);
    for (const given of [[assert.fail], [{}, assert.fail]]) {
        assert.throws(() => (client as Any).lock("unrun", ...given), advice);
        assert.throws(() => new (DistributedLock as Any)("unrun", ...given), advice);
        await assert.rejects((new DistributedLock("unrun", { client }) as Any).acquire(...given), advice);
        assert.throws(() => (client as Any).lockAll([lock], ...given), advice);
        for (const target of [lock, client.lockAll([lock])] as Any[]) {
            await assert.rejects(target.acquire(...given), advice);
            await assert.rejects(target.tryAcquire(...given), advice);
        }
    }
});
