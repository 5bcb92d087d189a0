// Tests `connect` with another library's client. Reading the lock's key through that client proves that both use the same database.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { type AddressInfo, createServer, connect as dial } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, type TestContext, test } from "node:test";
import { checkServerIdentity, createSecureContext } from "node:tls";
import {
    type ConnectOptions,
    connect,
    DistributedLock,
    InvalidArgumentError,
    type RedisClient,
    setLog,
} from "fencelock";
import Redlock from "fencelock/redlock";
import { Cluster, Redis } from "ioredis";
import { Valkey } from "iovalkey";
import { createClient, createClientPool, createCluster, createSentinel } from "redis";
import { LONG, LONG_TTL, PACKAGE, run, type Server, sendCommand, startServer, withServers } from "./server.mjs";

const HOST = "127.0.0.1";
const PASSWORD = "p@ss:/?#%&=+ä,'x";
const folder = mkdtempSync(join(tmpdir(), "fencelock-clients-"));
const socket = join(folder, "a socket#1");
let server: Server;
let port: number;

before(async () => {
    server = await startServer("--unixsocket", socket);
    port = server.port;
    assert.equal(await server.command(`ACL SETUSER "us:er" on ">${PASSWORD}" ~* &* +@all`), "+OK");
});

after(async () => {
    await server.stop();
    rmSync(folder, { recursive: true });
});

type OtherClient = RedisClient & { get(key: string): Promise<unknown> };

/** Checks that the client sees the lock that was acquired with its settings, and closes the client. */
async function assertSeesLock(
    redis: OtherClient,
    options?: ConnectOptions,
    check?: () => Promise<void>,
): Promise<void> {
    const { destroy, disconnect } = redis as Partial<Record<"destroy" | "disconnect", () => unknown>>;
    try {
        await using client = await connect(redis, options);
        await using _ = await client.lock("seen").acquire();
        assert.match(String(await redis.get("seen")), /^fl1-/);
        await check?.();
    } finally {
        await (destroy ?? disconnect)?.call(redis);
    }
}

const keyExistsCheck = (key: string) => async () => assert.equal(await server.command(`EXISTS ${key}`), ":1");

test("connect uses the address, database, prefix and socket of ioredis and iovalkey", async () => {
    await assertSeesLock(new Redis(port, HOST));
    await assertSeesLock(new Redis(`redis://${HOST}:${port}/3`));
    await assertSeesLock(new Valkey({ host: HOST, port, db: 4, keyPrefix: "a&b:" }));
    await assertSeesLock(
        new Redis({ host: HOST, port, keyPrefix: "shop:" }),
        { prefix: undefined },
        keyExistsCheck("shop:seen"),
    );
    await assertSeesLock(new Redis({ path: socket, db: 2 }));
});

test("connect uses the database that select() chose in ioredis", async () => {
    const redis = new Redis({ host: HOST, port, db: 1 });
    await redis.select(5);
    await assertSeesLock(redis);
});

test("connect uses the address, database, prefix and socket of node-redis", async () => {
    await assertSeesLock(await createClient({ url: `redis://${HOST}:${port}/3` }).connect());
    await assertSeesLock(
        await createClient({ socket: { host: HOST, port }, database: 4, keyPrefix: "shop:" }).connect(),
    );
    await assertSeesLock(await createClient({ socket: { path: socket, tls: false }, database: 2 }).connect());
});

test("a login with odd characters is used, and not shown", async () => {
    const login = { username: "us:er", password: PASSWORD };
    const url = `redis://us%3Aer:${encodeURIComponent(PASSWORD)}@${HOST}:${port}`;
    const clients = [new Redis({ host: HOST, port, ...login }), await createClient({ url }).connect()] as const;
    const monitor = new Redis(port, HOST);
    try {
        for (const redis of clients) {
            const count = async () => String(await monitor.client("LIST")).split("user=us:er").length;
            await redis.get("a");
            const before = await count();
            await using client = await connect(redis);
            assert.ok((await count()) > before);
            assert.equal(client.server, `redis://${HOST}:${port}/0`);
        }
    } finally {
        monitor.disconnect();
        clients[0].disconnect();
        clients[1].destroy();
    }
});

test("options override the Redis client's settings, and are validated", async () => {
    const redis = new Redis({ host: HOST, port, keyPrefix: "theirs:", lazyConnect: true });
    await using client = await connect(redis, { prefix: "ours:" });
    await client.lock("a").using(keyExistsCheck("ours:a"));
    await assert.rejects(connect(redis, 5 as never), InvalidArgumentError);
    assert.equal(redis.status, "wait");
});

test("DistributedLock shares one client for Redis clients with the same settings", async () => {
    const [a, b, c] = ["", "", "other:"].map((keyPrefix) => {
        const client = new Redis({ host: HOST, port, keyPrefix, lazyConnect: true });
        return new DistributedLock("shared", { client });
    }) as [DistributedLock, DistributedLock, DistributedLock];
    const clientOf = async (lock: DistributedLock, key: string) => {
        await lock.acquire();
        await keyExistsCheck(key)();
        const client = lock.lease?.lock.client;
        await lock.release();
        return client;
    };
    const first = await clientOf(a, "shared");
    assert.ok(first);
    assert.equal(await clientOf(b, "shared"), first);
    assert.notEqual(await clientOf(c, "other:shared"), first);
});

test("settings that can't be read are refused", async () => {
    const own = { host: HOST, port, password: PASSWORD, lazyConnect: true };
    const sentinels = { ...own, sentinels: [{ host: HOST, port }], name: "locks" };
    const cluster = (options: object) => new Cluster([port], { lazyConnect: true, ...options });
    const credentials = async () => ({ password: PASSWORD });
    const refused: [RedisClient, RegExp][] = [
        [new Redis({ ...own, Connector: class {} as never }), /Connector/],
        [new Redis({ ...own, host: "a,b" }), /host/],
        [new Redis({ ...own, tls: { rejectUnauthorized: false } }), /dangerAcceptInvalidCerts/],
        [new Redis({ ...own, tls: { secureContext: createSecureContext() } }), /tlsCa/],
        [new Redis({ ...own, tls: { checkServerIdentity } }), /tlsServerName/],
        [new Redis({ ...own, tls: { pfx: "x" } }), /tlsKey/],
        [new Redis({ ...sentinels, role: "slave" }), /replicas/],
        [new Redis({ ...sentinels, natMap: () => null }), /natMap/],
        [new Redis({ ...sentinels, sentinelTLS: {} }), /TLS for its Sentinels/],
        [cluster({ useSRVRecords: true }), /SRV/],
        [cluster({ dnsLookup: () => undefined }), /dnsLookup/],
        [
            createSentinel({
                name: "locks",
                sentinelRootNodes: [{ host: HOST, port }],
                sentinelClientOptions: { credentialsProvider: { type: "async-credentials-provider", credentials } },
            }),
            /credentialsProvider for its Sentinels/,
        ],
        [createClientPool({ url: server.url }), /pool/],
    ];
    for (const [redis, why] of refused) {
        await assert.rejects(connect(redis, { lazy: true }), (error: Error) => {
            assert.ok(error instanceof InvalidArgumentError);
            assert.match(error.message, why);
            return !error.message.includes(PASSWORD);
        });
    }
});

test("the startup nodes of a cluster are read in each of their forms", async () => {
    const nodes = [port, `${HOST}:${port + 1}`, `redis://[::1]:${port + 2}`, { port: port + 3 }];
    const redis = new Cluster(nodes, { lazyConnect: true, dnsLookup: (name, found) => found(null, name) });
    await using client = await connect(redis, { lazy: true });
    const hosts = `${HOST}:${port},${HOST}:${port + 1},[::1]:${port + 2},${HOST}:${port + 3}`;
    assert.equal(client.server, `redis+cluster://${hosts}/0`);
});

/** Starts a TCP proxy to a port, which counts the writes that contain an owner token. */
async function startProxy(t: TestContext, to: number): Promise<{ host: string; port: number; locks: number }> {
    const listener = createServer((near) => {
        const far = dial(to, HOST);
        near.on("data", (data) => {
            proxy.locks += Number(data.includes("fl1-"));
        });
        for (const [one, other] of [
            [near, far],
            [far, near],
        ] as const) {
            one.pipe(other);
            one.on("error", () => other.destroy()).unref();
        }
    }).listen(0, HOST);
    t.after(() => void listener.close());
    await once(listener, "listening");
    const proxy = { host: HOST, port: (listener.address() as AddressInfo).port, locks: 0 };
    return proxy;
}

const CERTIFICATES = `import sys, trustme
ca = trustme.CA()
ca.cert_pem.write_to_path(sys.argv[1] + "/ca")
for name in ("locks.test", "client"):
    made = ca.issue_cert(name)
    made.cert_chain_pems[0].write_to_path(f"{sys.argv[1]}/{name}.cert")
    made.private_key_pem.write_to_path(f"{sys.argv[1]}/{name}.key")`;

if (LONG) {
    test("connect uses the Redis client's CA and client certificate", async (t) => {
        execFileSync(join(process.env.VENV ?? join(PACKAGE, "../.venv"), "bin/python"), ["-c", CERTIFICATES, folder]);
        const free = createServer().listen(0, HOST);
        await once(free, "listening");
        const address = { host: HOST, port: (free.address() as AddressInfo).port };
        await once(free.close(), "close");
        const files = { cert: "locks.test.cert", key: "locks.test.key", "ca-cert": "ca" };
        const options = Object.entries(files).flatMap(([name, file]) => [`--tls-${name}-file`, join(folder, file)]);
        const secured = await startServer("--tls-port", `${address.port}`, ...options);
        t.after(secured.stop);
        const read = (name: string) => readFileSync(join(folder, name));
        const own = { cert: read("client.cert"), key: String(read("client.key")) };
        const tls = { ...own, ca: [read("ca")], servername: "locks.test" };
        await assertSeesLock(new Redis({ ...address, tls }));
        await assertSeesLock(await createClient({ socket: { ...address, ...tls, tls: true } }).connect());
        await assertSeesLock(new Redis({ ...address, tls: { ...own, rejectUnauthorized: false } }), {
            dangerAcceptInvalidCerts: true,
        });
        const anyName = { ...own, checkServerIdentity: () => undefined };
        await assertSeesLock(new Redis({ ...address, tls: { ...anyName, ca: tls.ca } }));
        await assert.rejects(connect(new Redis({ ...address, tls: anyName, lazyConnect: true })), /no trusted CA/);
        const stranger = new Redis({ ...address, tls: { ...own, servername: "locks.test" }, lazyConnect: true });
        await assert.rejects(connect(stranger), { name: "UnavailableError" });
    });

    test("connect uses the Redis client's Sentinels and address map", (t) =>
        withServers("sentinel", async (ports) => {
            const sentinels = ports.map((port) => ({ host: HOST, port }));
            const sentinel = new Redis(ports[0] as number, HOST);
            const [master] = (await sentinel
                .call("SENTINEL", "MASTERS")
                .finally(() => sentinel.disconnect())) as string[][];
            const [name, primary] = [master?.[1] as string, Number(master?.[5])];
            await assertSeesLock(new Redis({ sentinels, name, db: 2, keyPrefix: "a:" }));
            const nodeClientOptions = { database: 3 };
            await assertSeesLock(
                await createSentinel({
                    name,
                    sentinelRootNodes: sentinels,
                    nodeClientOptions,
                    keyPrefix: "b:",
                }).connect(),
            );
            const proxy = await startProxy(t, primary);
            await assertSeesLock(new Redis({ sentinels, name, natMap: { [`${HOST}:${primary}`]: proxy } }));
            assert.ok(proxy.locks > 0);
            assert.equal(await sendCommand(primary, "ACL SETUSER app on >sesame ~* &* +@all"), "+OK");
            await assertSeesLock(new Redis({ sentinels, name, username: "app", password: "sesame" }));
        }));

    test("connect uses the Redis client's cluster nodes and address map", (t) =>
        withServers("cluster", async (ports) => {
            const redis = new Cluster(ports, { keyPrefix: "a:" });
            await once(redis, "ready");
            const all = redis.nodes().map((node) => node.options.port as number);
            await assertSeesLock(redis);
            const rootNodes = ports.map((port) => ({ url: `redis://${HOST}:${port}` }));
            await assertSeesLock(await createCluster({ rootNodes, keyPrefix: "b:" }).connect());
            const proxies = await Promise.all(all.map((port) => startProxy(t, port)));
            const map = Object.fromEntries(proxies.map((proxy, at) => [`${HOST}:${all[at]}`, proxy]));
            const first = proxies.map(({ host, port }) => ({ host, port }));
            const seen = () => proxies.reduce((sum, proxy) => sum + proxy.locks, 0);
            await assertSeesLock(new Cluster(first, { natMap: map }));
            const before = seen();
            await assertSeesLock(
                await createCluster({ rootNodes: first.map((socket) => ({ socket })), nodeAddressMap: map }).connect(),
            );
            assert.ok(before > 0 && seen() > before);
        }));
}

test("a client that carries a prefix and ignores it is refused, unless an option gives the prefix", async () => {
    const clients = [
        "new Redis(url, lazy)",
        "new Valkey(url, lazy)",
        "new Cluster([url], lazy)",
        "createClient({ url })",
        'createClient({ url: url.replace("prefix", "keyPrefix") })',
        "createCluster({ rootNodes: [{ url }] })",
    ];
    for (const client of clients) {
        const program = `
            import { connect, DistributedLock } from "fencelock";
            import { Cluster, Redis } from "ioredis";
            import { Valkey } from "iovalkey";
            import { createClient, createCluster } from "redis";
            const [url, lazy] = [process.env.FENCELOCK_URL, { lazyConnect: true }];
            const client = ${client};
            console.log([(await connect(client, { lazy: true, prefix: "chosen:" })).prefix]);
            await connect(client, { lazy: true }).catch(({ message }) => console.log(message));
            try { new DistributedLock("a", { client }); } catch ({ message }) { console.log(message); }`;
        const { code, output, errors } = await run(`${server.url}?prefix=billing:`, program);
        assert.equal(code, 0, errors);
        assert.match(output, /^\[ 'chosen:' \]\n(.*no effect there; write connect\(url\).*\n){2}$/, client);
    }
    await assertSeesLock(new Redis(`${server.url}?prefix=billing:`, { keyPrefix: "billing:" }));
    await assertSeesLock(new Redis(`${server.url}?keyPrefix=billing:`));
});

test("each other parameter of fencelock is refused, and a drop-in keeps its keys with a warning", async (context) => {
    const source = readFileSync(join(PACKAGE, "../core/src/base/url/parameters.rs"), "utf8");
    const own = /OWN_PARAMETERS[^;]*/.exec(source)?.[0].match(/(?<=")\w+(?=")/g) ?? [];
    const names = own.filter((name) => !/^(prefix|protocol)$|(username|password)$/.test(name));
    assert.ok(names.includes("min_replicas"));
    const reported: unknown[] = [];
    setLog(({ message }) => reported.push(...(/parameter (\w+)/.exec(message)?.slice(1) ?? [])));
    context.after(() => setLog(undefined));
    for (const name of names) {
        const refusal = { name: "InvalidArgumentError", message: new RegExp(`parameter ${name},`) };
        await assert.rejects(connect(createClient({ url: `${server.url}?${name}=2` }), { lazy: true }), refusal);
    }
    const redis = new Redis(`${server.url}?prefix=billing:`);
    context.after(() => redis.disconnect());
    await new Redlock([redis]).acquire(["kept-key"], LONG_TTL);
    assert.equal(await redis.exists("kept-key"), 1);
    assert.deepEqual(reported, ["prefix"]);
});

test("ioredis keeps its keyPrefix beside another library's option prefix", async () => {
    const settings = { host: HOST, port, prefix: "shop", keyPrefix: "shop:" };
    await assertSeesLock(new Redis(settings), {}, keyExistsCheck("shop:seen"));
});

test("ioredis with readOnly locks on a primary", () => assertSeesLock(new Redis(server.url, { readOnly: true })));

test("a mistyped URL or a connection string in ioredis is refused without its password", async () => {
    for (const url of [
        "redis:/user:hunter2@127.0.0.1:1",
        "redis//:hunter2@127.0.0.1:1",
        "postgres://127.0.0.1:1;Password=hunter2",
    ]) {
        await assert.rejects(
            connect(new Redis(url, { lazyConnect: true }), { lazy: true }),
            (error: Error) => error.name === "InvalidArgumentError" && !error.stack?.includes("hunter2"),
        );
    }
});
