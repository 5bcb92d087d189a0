// Tests fenced writes with each supported Redis client, and fenced files. The scenarios test what Redis and the files refuse.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, readFileSync, realpathSync, rmSync } from "node:fs";
import { type AddressInfo, createServer, connect as dial } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { BackendError, type Client, connect, FencedFile, fenced, type RedisClient } from "fencelock";
import { Cluster, Redis } from "ioredis";
import { Valkey, Cluster as ValkeyCluster } from "iovalkey";
import { createClient, createClientPool, createCluster, createSentinel, RESP_TYPES } from "redis";
import {
    aborted,
    client,
    HANG_LIMIT,
    LONG,
    LONG_TTL,
    PATIENT,
    sendCommand,
    serve,
    server,
    withServers,
} from "./server.mjs";

serve();

const HOST = "127.0.0.1";
const INVALID = { name: "InvalidArgumentError" };
const REFUSED = { name: "LockLostError", reason: "refused" };
const BYTES = Buffer.from([0, 255, 13, 10, 0xc3]);

/** Closes a Redis client at the end of the test. */
function closing<T extends RedisClient>(t: TestContext, redis: T): T {
    const { destroy, disconnect } = redis as Partial<Record<"destroy" | "disconnect", () => unknown>>;
    t.after(async () => void (await (destroy ?? disconnect)?.call(redis)));
    return redis;
}

/** Checks replies, binary data, a failed command and a refusal. */
async function assertFences(redis: RedisClient, locks: Client, name: string): Promise<void> {
    const [text, bytes] = [`{${name}}:text`, Buffer.concat([Buffer.from(`{${name}}:`), BYTES])];
    const lease = await locks.lock(name, { ttl: LONG_TTL }).acquire();
    const data = fenced(redis, lease);
    assert.deepEqual(await data.run(["GET", text], ["SET", text, 2n], ["INCRBY", text, 3]), [null, "OK", 5]);
    assert.deepEqual(await data.run(["SET", text, "\ufeffä"], ["MGET", text, bytes]), ["OK", ["\ufeffä", null]]);
    const binary = await data.runBuffer(["SET", bytes, new Uint8Array(BYTES)], ["GET", bytes]);
    assert.deepEqual(binary, [Buffer.from("OK"), BYTES]);
    await assert.rejects(data.run(["LPUSH", text, "a"], ["SET", text, ""]), (error) => {
        assert.ok(error instanceof BackendError);
        assert.match(error.message, /command 1 has failed: WRONGTYPE/);
        assert.match(String(error.replies), /^WRONGTYPE.*,OK$/);
        return true;
    });
    await lease.release();
    await assert.rejects(data.run(["GET", text]), { name: "NotHeldError" });
    await assert.rejects(fenced(redis, { name, fence: lease.fence }).run(["SET", text, "late"]), REFUSED);
    const marked = fenced(redis, { name, fence: lease.fence, mark: `{${name}}:mark` });
    assert.deepEqual(await marked.run(["GET", text]), [""]);
}

const CLIENTS: Record<string, () => RedisClient | Promise<RedisClient>> = {
    ioredis: () => new Redis(server.url),
    "ioredis with auto-pipelining": () => new Redis(server.url, { enableAutoPipelining: true }),
    iovalkey: () => new Valkey(server.url),
    "node-redis with RESP2": () => createClient({ url: server.url, RESP: 2 }).connect(),
    "node-redis with RESP3": () => createClient({ url: server.url, RESP: 3 }).connect(),
    "a pool of node-redis": async () => {
        const pool = createClientPool({ url: server.url });
        await pool.connect();
        return pool;
    },
};

for (const [name, create] of Object.entries(CLIENTS)) {
    test(`fenced commands run by ${name}, which first has to load the script`, async (t) => {
        assert.equal(await server.command("SCRIPT FLUSH"), "+OK");
        await assertFences(closing(t, await create()), client, name);
    });
}

test("a set of two clients fences a write, until Redis refuses one of its leases", async (t) => {
    const redis = closing(t, new Redis(server.url));
    await using second = await connect(server.url, PATIENT);
    const options = { ttl: LONG_TTL };
    const locks = [client.lock("seat-1", options), second.lock("seat-2", options), client.lock("seat-3", options)];
    // The end of the scope must not throw the loss a second time.
    await using leases = await client.lockAll(locks).acquire();
    const data = fenced(redis, leases);
    await leases[2]?.release();
    assert.deepEqual(await data.run(["INCR", "sold"]), [1]);
    await assert.rejects(data.run(["LPUSH", "sold", "a"]), BackendError);
    await assert.rejects(fenced(redis, leases, { mark: "mark" }).run(["INCR", "sold"]), { name: "UnsupportedError" });
    assert.throws(() => fenced(redis, [...leases] as never), /plain array/);

    await redis.del("seat-2");
    await assert.rejects(data.run(["INCR", "sold"]), { ...REFUSED, lock: "seat-2" });
    await aborted(leases.signal);
    await assert.rejects(data.run(["INCR", "sold"]), { ...REFUSED, lock: "seat-2" });
    assert.equal(await redis.get("sold"), "1");
});

test("fenced commands run by cluster clients, which follow a redirect", (t) =>
    withServers("cluster", async (ports) => {
        const nodes = ports.map((port) => ({ host: HOST, port }));
        await using locks = await connect(`redis+cluster://${HOST}:${ports[0]}`, { responseTimeout: HANG_LIMIT });
        await t.test("ioredis", (t) => assertFences(closing(t, new Cluster(nodes)), locks, "a"));
        await t.test("iovalkey", (t) => assertFences(closing(t, new ValkeyCluster(nodes)), locks, "b"));
        await t.test("node-redis", async (t) => {
            const redis = await createCluster({ rootNodes: nodes.map((socket) => ({ socket })) }).connect();
            await assertFences(closing(t, redis), locks, "c");
        });
        await t.test("ioredis with a wrong map of the slots", async (t) => {
            const redis = closing(t, new Cluster(nodes));
            await once(redis, "ready");
            const slot = await redis.cluster("KEYSLOT", "moved");
            redis.slots[slot] = [...(redis.slots.find(([node]) => node !== redis.slots[slot]?.[0]) as string[])];
            await using lease = await locks.lock("moved", { ttl: LONG_TTL }).acquire();
            assert.deepEqual(await fenced(redis, lease).run(["INCR", "{moved}:count"]), [1]);
        });
    }));

if (LONG) {
    test("fenced commands run by clients of Sentinels", (t) =>
        withServers("sentinel", async (ports) => {
            const sentinels = ports.map((port) => ({ host: HOST, port }));
            const sentinel = new Redis(ports[0] as number, HOST);
            const masters = await sentinel.call("SENTINEL", "MASTERS").finally(() => sentinel.disconnect());
            const name = (masters as string[][])[0]?.[1] as string;
            await t.test("ioredis and node-redis", async (t) => {
                const ioredis = closing(t, new Redis({ sentinels, name }));
                const nodeRedis = closing(t, await createSentinel({ name, sentinelRootNodes: sentinels }).connect());
                await using locks = await connect(ioredis);
                await assertFences(ioredis, locks, "a");
                await assertFences(nodeRedis, locks, "b");
            });
        }));
}

test("the status is understood if a client returns numbers as strings", async (t) => {
    const nodeRedis = closing(t, await createClient({ url: server.url }).connect());
    const ioredis = closing(t, new Redis(server.url, { stringNumbers: true }));
    for (const redis of [ioredis, nodeRedis.withTypeMapping({ [RESP_TYPES.NUMBER]: String })]) {
        await using lease = await client.lock("strings", { ttl: LONG_TTL }).acquire();
        assert.deepEqual(await fenced(redis, lease).run(["EXISTS", "nothing"]), ["0"]);
        await assert.rejects(fenced(redis, { name: "strings", fence: 1 }).run(["GET", "a"]), REFUSED);
    }
});

test("a refusal leaves an `await using` as one error, not as a SuppressedError", async (t) => {
    const redis = closing(t, new Redis(server.url));
    await assert.rejects(async () => {
        await using lease = await client.lock("scoped", { ttl: LONG_TTL }).acquire();
        assert.equal(await server.command("DEL scoped"), ":1");
        await fenced(redis, lease).run(["SET", "late", 1]);
    }, REFUSED);
});

test("a refusal has the server confirm the lease, which reports the loss", async (t) => {
    await using locks = await connect(server.url, { prefix: "shop:" });
    const lease = await locks.lock("deleted", { ttl: 3_600_000 }).acquire();
    const data = fenced(closing(t, new Redis(server.url)), lease);
    assert.deepEqual(await data.run(["SET", "kept", 1]), ["OK"]);
    assert.equal(await server.command("DEL shop:deleted"), ":1");
    await assert.rejects(data.run(["DEL", "kept"]), { ...REFUSED, lock: "deleted" });
    await aborted(lease.signal);
    assert.equal(await server.command("EXISTS kept"), ":1");
});

/** Starts a proxy to the test's Redis that breaks the connection in place of the reply to a request with the word `INCR`. */
async function startBreakingProxy(t: TestContext): Promise<number> {
    const listener = createServer((near) => {
        const far = dial(server.port, HOST);
        let request = "";
        near.on("data", (data) => {
            request += data;
            far.write(data);
        });
        far.on("data", (data) => (request.includes("\r\nINCR\r\n") ? near.destroy() : near.write(data)));
        near.on("error", () => undefined).on("close", () => far.destroy());
        far.on("error", () => near.destroy());
    }).listen(0, HOST);
    t.after(() => void listener.close());
    await once(listener, "listening");
    return (listener.address() as AddressInfo).port;
}

test("ioredis and iovalkey don't repeat fenced commands whose reply was lost", async (t) => {
    const port = await startBreakingProxy(t);
    for (const [name, redis] of Object.entries({ ioredis: new Redis(port, HOST), iovalkey: new Valkey(port, HOST) })) {
        await using lease = await client.lock("lost-reply", { ttl: LONG_TTL }).acquire();
        const data = fenced(closing(t, redis), lease);
        await data.run(["SET", name, 0]);
        await assert.rejects(data.run(["INCR", name]), { name: "UnavailableError", ambiguous: true });
        assert.deepEqual(await data.run(["GET", name]), ["1"]);
    }
});

test("the Redis client's own errors pass through", async (t) => {
    assert.equal(await sendCommand(server.port, "ACL SETUSER reader on >secret ~* +@all -@scripting"), "+OK");
    const redis = closing(t, new Redis(server.url, { username: "reader", password: "secret" }));
    const data = fenced(redis, { name: "a", fence: 1 });
    await assert.rejects(data.run(["GET", "a"]), { name: "ReplyError", message: /^NOPERM/ });
});

test("prefixes, pipelines, transactions and wrong arguments are refused", async (t) => {
    const redis = closing(t, new Redis(server.url));
    const { url } = server;
    const target = { name: "a", fence: 1 };
    const lazy = { keyPrefix: "a:", lazyConnect: true };
    for (const prefixed of [
        new Redis(url, lazy),
        new Cluster([server.port], lazy),
        createClient({ url, keyPrefix: "a:" }),
        createClientPool({ url, keyPrefix: "a:" }),
        createCluster({ rootNodes: [{ url }], keyPrefix: "a:" }),
    ]) {
        assert.throws(() => fenced(prefixed, target), { ...INVALID, message: /prefix/ });
    }
    for (const batch of [redis.pipeline(), redis.multi(), createClient({ url }).multi(), undefined]) {
        assert.throws(() => fenced(batch as never, target), { ...INVALID, message: /pipeline/ });
    }
    for (const holder of [null, 5, { name: "a" }, { name: "a", fence: 1.5 }, { ...target, mark: 5 }]) {
        assert.throws(() => fenced(redis, holder as never), INVALID);
    }
    assert.throws(() => fenced(redis, target as never, { mark: "ignored" }), INVALID);
    for (const command of ["GET a", [], ["SET", "a", undefined], ["SET", "a", {}], ["BLPOP", "a", 0]]) {
        await assert.rejects(fenced(redis, target).run(command as never), INVALID);
    }
});

test("a fenced file has bytes or text, and needs the native module", async (t) => {
    const folder = realpathSync(mkdtempSync(join(tmpdir(), "fencelock-file-")));
    t.after(() => rmSync(folder, { recursive: true }));
    const path = join(folder, "report");
    const lease = await client.lock("file", { ttl: LONG_TTL }).acquire();
    await assert.rejects(FencedFile.open(path, lease.fence as never), INVALID);
    if (client.module === "wasm") {
        await assert.rejects(FencedFile.open(path, lease), { name: "UnsupportedError", lock: "file" });
        return await lease.release();
    }
    const file = await FencedFile.open(path, lease);
    assert.deepEqual([file.path, await file.read()], [path, null]);
    await file.replace(BYTES);
    assert.deepEqual(await file.read(), BYTES);
    await file.replace("ä");
    await assert.rejects(file.replace(5 as never), INVALID);
    await FencedFile.open(path, { fence: lease.fence + 1 });
    await assert.rejects(file.replace("late"), { ...REFUSED, lock: "file" });
    assert.equal(readFileSync(path, "utf8"), "ä");
    await lease.release();
    await assert.rejects(FencedFile.open(path, lease), { name: "NotHeldError" });
});
