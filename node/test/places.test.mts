// Tests that a drop-in locks where its Redis client does, or refuses: if the client's settings don't show its place, or change.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { connect, DistributedLock, InvalidArgumentError, setLog } from "fencelock";
import { Mutex, Semaphore } from "fencelock/redis-semaphore";
import Redlock, { Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { type Command, Redis, type RedisOptions } from "ioredis";
import { Valkey } from "iovalkey";
import { createClient } from "redis";
import { eventually, LONG_TTL, LONG_WAIT, PATIENT, run, type Server, serve, server, startServer } from "./server.mjs";

serve();
setLog(() => undefined);

type NodeRedis = ReturnType<typeof createClient>;

const ONCE = { retryCount: 0 };
const REFUSED = { name: "InvalidArgumentError", message: /put the database in its URL/ };

/** Acquires the key `mutex:NAME` by each drop-in, and returns the function that releases it. */
const DROP_INS: Record<string, (redis: Redis, name: string) => Promise<() => Promise<unknown>>> = {
    async redlock(redis, name) {
        const lock = await new Redlock([redis], ONCE).acquire([`mutex:${name}`], LONG_TTL);
        return async () => (await lock.extend(LONG_TTL)).release();
    },
    async redlock4(redis, name) {
        const lock = await new Redlock4([redis], ONCE).lock(`mutex:${name}`, LONG_TTL);
        return async () => (await lock.extend(LONG_TTL)).unlock();
    },
    async mutex(redis, name) {
        const mutex = new Mutex(redis, name, { lockTimeout: LONG_TTL });
        await mutex.acquire();
        return () => mutex.release();
    },
    async "mutex with an identifier"(redis, name) {
        const mutex = new Mutex(redis, name, { lockTimeout: LONG_TTL, identifier: "chosen" });
        await mutex.acquire();
        return () => mutex.release();
    },
};

async function open(t: TestContext, options: RedisOptions = {}): Promise<Redis> {
    const redis = new Redis({ host: "127.0.0.1", port: server.port, ...options } as object);
    t.after(() => redis.disconnect());
    await redis.ping();
    return redis;
}

/** Opens iovalkey, which records neither a raw `SELECT` nor the refusal of a `select()`. Nor do ioredis 4 to 6.0. */
async function openValkey(t: TestContext, options: RedisOptions = {}): Promise<Redis> {
    const redis = new Valkey({ host: "127.0.0.1", port: server.port, ...options } as object);
    t.after(() => redis.disconnect());
    await redis.ping();
    return redis as never;
}

async function openNodeRedis(t: TestContext): Promise<NodeRedis> {
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    return redis as never;
}

async function isIn(database: number, key: string, where = server): Promise<boolean> {
    return (
        (await where.command(`EVAL "redis.call('SELECT', ${database}) return redis.call('EXISTS', '${key}')" 0`)) ===
        ":1"
    );
}

/** Patches ioredis itself, so that the key of each script gets a prefix. */
function renameKeys(t: TestContext): void {
    const send = Redis.prototype.sendCommand;
    t.mock.method(Redis.prototype, "sendCommand", function (this: Redis, command: Command) {
        if (command.name === "eval") {
            command.args[2] = `tenant:${command.args[2]}`;
        }
        return send.call(this, command);
    });
}

for (const [kind, acquire] of Object.entries(DROP_INS)) {
    const name = kind.replaceAll(" ", "-");

    test(`${kind} follows the database that ioredis records`, async (t) => {
        const redis = await open(t);
        for (const [database, select] of [
            [3, () => redis.select(3)],
            [4, () => redis.call("SELECT", 4)],
            [4, () => assert.rejects(redis.select(99))],
            [5, () => redis.pipeline().call("SELECT", 5).exec()],
            [0, () => redis.select(0)],
        ] as const) {
            await select();
            const release = await acquire(redis, name);
            assert.ok(await isIn(database, `mutex:${name}`));
            await release();
            assert.deepEqual(await redis.keys(`mutex:${name}:probe*`), []);
        }
    });

    test(`${kind} refuses any other selection, before or after its first lock`, async (t) => {
        const ways: [
            (t: TestContext) => Promise<unknown>,
            (redis: Redis & NodeRedis, to: number) => Promise<unknown>,
        ][] = [
            [openValkey, (redis: Redis, to) => redis.call("SELECT", to)],
            [openValkey, (redis: Redis, to) => redis.pipeline().call("SELECT", to).exec()],
            [openNodeRedis, (redis: NodeRedis, to) => redis.select(to)],
            [openNodeRedis, (redis: NodeRedis, to) => redis.sendCommand(["SELECT", `${to}`])],
            [openNodeRedis, (redis: NodeRedis, to) => redis.withTypeMapping({}).select(to)],
            [openNodeRedis, (redis: NodeRedis, to) => redis.multi().select(to).exec()],
            [openNodeRedis, (redis: NodeRedis, to) => redis.multi().select(to).execAsPipeline()],
        ];
        for (const [connectRedis, select] of ways) {
            const redis = (await connectRedis(t)) as Redis & NodeRedis;
            for (let round = 0; round < 2; round++) {
                await select(redis, 4);
                await assert.rejects(acquire(redis, name), REFUSED);
                assert.equal(await isIn(0, `mutex:${name}`), false);
                await select(redis, 0);
                await (await acquire(redis, name))();
            }
        }
    });

    test(`${kind} refuses a selection by a client with its own method`, async (t) => {
        for (const method of ["sendCommand", "evalsha"] as const) {
            const redis = await openValkey(t);
            t.mock.method(redis, method);
            await (await acquire(redis, name))();
            await redis.call("SELECT", 4);
            await assert.rejects(acquire(redis, name), REFUSED);
        }
    });

    test(`${kind} does not lock after a select() that the server has refused`, async (t) => {
        const redis = await openValkey(t);
        await assert.rejects(redis.select(99));
        await assert.rejects(acquire(redis, name));
        assert.equal(await isIn(0, `mutex:${name}`), false);
    });

    test(`${kind} locks although an ACL forbids the probe, unless the client has selected a database`, async (t) => {
        for (const commands of ["+@all", "+@all -client|info"]) {
            const username = `exact-${name}`;
            await server.command(`ACL SETUSER ${username} on >secret ~mutex:${name} ~{mutex:${name}* &* ${commands}`);
            const redis = await openValkey(t, { username, password: "secret" });
            await (await acquire(redis, name))();
            await redis.call("SELECT", 3);
            await assert.rejects(acquire(redis, name), REFUSED);
        }
    });

    test(`${kind} waits for the answer of a busy client`, async (t) => {
        const redis = await openValkey(t);
        await redis.call("SELECT", 3);
        // The client stays busy for longer than a check with a time limit of its own would wait.
        const popped = redis.blpop("nothing", kind === "redlock" ? 2.5 : 0.4);
        await assert.rejects(acquire(redis, name), REFUSED);
        await popped;
    });

    test(`${kind} refuses a patched library that renames keys`, async (t) => {
        const clients = [
            await open(t, { db: 1 }),
            new Redis({ port: server.port, host: "127.0.0.1", db: 1, lazyConnect: true }),
        ];
        renameKeys(t);
        for (const redis of [...clients, ...clients]) {
            await assert.rejects(acquire(redis, name), InvalidArgumentError);
        }
        assert.equal(await isIn(1, `mutex:${name}`), false);
    });

    test(`${kind} follows a new address if the client uses it, and releases a lock where it was taken`, async (t) => {
        const other = await startServer();
        t.after(other.stop);
        const redis = await open(t);
        const releaseFirst = await acquire(redis, `${name}-first`);
        redis.options.port = other.port;
        await assert.rejects(acquire(redis, `${name}-second`), InvalidArgumentError);
        redis.disconnect(true);
        await once(redis, "ready");
        const releaseThird = await acquire(redis, `${name}-third`);
        assert.ok(await isIn(0, `mutex:${name}-third`, other));
        await Promise.all([releaseFirst(), releaseThird()]);
        assert.equal(await server.command(`EXISTS mutex:${name}-first mutex:${name}-second`), ":0");
    });

    test(`${kind} follows a new password`, async (t) => {
        await server.command(`ACL SETUSER ${name} on >first ~* &* +@all`);
        const redis = await open(t, { username: name, password: "first" });
        await (await acquire(redis, name))();
        await server.command(`ACL SETUSER ${name} >second <first`);
        redis.options.password = "second";
        await Promise.all([once(redis, "ready"), server.command(`CLIENT KILL USER ${name}`)]);
        await (await acquire(redis, name))();
    });

    test(`${kind} locks although the check is mocked or denied`, async (t) => {
        for (const reply of [
            async () => 1,
            async () => "",
            () => Promise.reject(new Error("NOPERM")),
            () => undefined,
        ]) {
            const redis = await open(t);
            const mocked = t.mock.method(Redis.prototype, "eval", reply as never);
            for (let round = 0; round < 10; round++) {
                await (await acquire(redis, name))();
            }
            assert.equal(mocked.mock.callCount(), 1);
            mocked.mock.restore();
        }
    });
}

test("an ordinary client pays one command, also for simultaneous locks", async (t) => {
    const firsts = [
        (redis: Redis, name: string) => new Redlock([redis]).using([name], LONG_TTL, async () => undefined),
        (redis: Redis, name: string) => new Sesame([redis], { db: 2 }).using([name], LONG_TTL, async () => undefined),
        async (redis: Redis, name: string) => {
            await using semaphore = new Semaphore(redis, name, 2, { lockTimeout: LONG_TTL });
            await semaphore.acquire();
        },
    ];
    for (const lock of firsts) {
        const redis = await open(t, { keyPrefix: "shop:" });
        const spy = t.mock.method(Redis.prototype, "sendCommand");
        await Promise.all(["a", "b", "c"].map((name) => lock(redis, name)));
        await lock(redis, "d");
        assert.equal(spy.mock.callCount(), 1);
        spy.mock.restore();
    }
});

test("a probe that the server evicts is no reason to refuse", async (t) => {
    const redis = await open(t, { db: 9 });
    // The probe vanishes before the client reads the reply to its write.
    const flush = `require("node:net").connect(${server.port}, "127.0.0.1").end("SELECT 9\\r\\nFLUSHDB\\r\\n").resume()`;
    redis.stream.prependOnceListener("data", () => execFileSync(process.execPath, ["-e", flush]));
    await (await new Redlock([redis], ONCE).acquire(["evicted"], LONG_TTL)).release();
});

test("a client that can't send the check gets no lock, unless it recovers", async (t) => {
    const redis = await open(t);
    const fail = () => Promise.reject(new Error("Command timed out"));
    const { mock } = t.mock.method(Redis.prototype, "eval", fail as never);
    const mutex = new Mutex(redis, "unsent", { lockTimeout: LONG_TTL });
    await assert.rejects(mutex.acquire(), { name: "UnavailableError", message: /could not send the check/ });
    assert.equal(await isIn(0, "mutex:unsent"), false);
    mock.restore();
    t.mock.method(Redis.prototype, "eval", fail as never, { times: 1 });
    await mutex.acquire();
    await mutex.release();
});

test("a client without an offline queue locks while it connects", async (t) => {
    const redis = new Redis(server.url, { enableOfflineQueue: false });
    t.after(() => redis.disconnect());
    await lockOnce(redis, "connecting");
});

test("closing a busy client ends the wait for its check", async (t) => {
    const redis = await open(t);
    redis.blpop("nothing", 0).catch(() => undefined);
    const waiting = new Mutex(redis, "closed").acquire();
    redis.disconnect();
    await assert.rejects(waiting, { name: "ClosedError" });
});

test("a check that a broken connection has dropped blocks no later lock", async (t) => {
    const redis = await open(t);
    t.mock.method(Redis.prototype, "eval", () => new Promise(() => undefined), { times: 1 });
    const dropped = assert.rejects(new Mutex(redis, "dropped").acquire(), { name: "ClosedError" });
    await Promise.all([once(redis, "ready"), redis.disconnect(true)]);
    await lockOnce(redis, "dropped");
    redis.disconnect();
    await dropped;
});

test("an open transaction prevents only a lock that needs a check", async (t) => {
    const redis = await open(t);
    await redis.multi({ pipeline: false });
    await assert.rejects(lockOnce(redis, "transaction"), /open transaction/);
    await redis.discard();
    await lockOnce(redis, "transaction");
    await redis.multi({ pipeline: false });
    await redis.ping();
    await lockOnce(redis, "transaction");
    assert.deepEqual(await redis.exec(), [[null, "PONG"]]);
});

async function lockOnce(redis: unknown, name: string): Promise<void> {
    const lock = await new Redlock([redis as Redis], ONCE).acquire([name], LONG_TTL);
    assert.ok(await isIn(0, name));
    await lock.release();
}

test("a spy on sendCommand stays in place", async (t) => {
    for (const hasLocked of [false, true]) {
        const redis = await open(t);
        if (hasLocked) {
            await lockOnce(redis, "spied");
        }
        const spy = t.mock.method(redis, "sendCommand");
        await lockOnce(redis, "spied");
        assert.equal(redis.sendCommand, spy);
    }
});

test("a spy on the class's sendCommand shows on its client", async (t) => {
    const redis = await open(t);
    const spy = t.mock.method(Redis.prototype, "sendCommand");
    await lockOnce(redis, "spied-class");
    assert.equal(Reflect.get(redis.sendCommand, "mock"), spy.mock);
    spy.mock.restore();
    assert.equal(Reflect.get(redis.sendCommand, "mock"), undefined);
});

test("a client that can't be watched is checked at each acquire", async (t) => {
    const base = await openValkey(t);
    const derived: unknown = Object.create(base);
    await lockOnce(derived, "unwatched");
    await base.call("SELECT", 3);
    await assert.rejects(lockOnce(derived, "unwatched"), REFUSED);
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    t.mock.method(redis, "sendCommand");
    await lockOnce(redis, "unwatched");
    await redis.sendCommand(["SELECT", "3"]);
    await assert.rejects(lockOnce(redis, "unwatched"), REFUSED);
});

test("a wrapped client is checked again after a raw SELECT", async (t) => {
    const redis = await openValkey(t);
    const wrapper = { redis, eval: redis.eval.bind(redis), evalsha: redis.evalsha.bind(redis) };
    await lockOnce(wrapper, "wrapped");
    await redis.call("SELECT", 4);
    await assert.rejects(lockOnce(wrapper, "wrapped"), REFUSED);
});

test("a selected database is refused although the client may not run EVAL", async (t) => {
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    t.mock.method(redis, "EVAL", () => Promise.reject(new Error("NOPERM")));
    await redis.select(3);
    await assert.rejects(lockOnce(redis, "no-eval"), REFUSED);
});

test("the check does not call a program's stub of node-redis's eval", async (t) => {
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    const stub = t.mock.method(redis, "eval", () => Promise.resolve(42));
    await lockOnce(redis, "stubbed");
    assert.equal(stub.mock.callCount(), 0);
});

test("a waiter gets no lock if its client has selected a database meanwhile", async (t) => {
    const holder = await open(t);
    for (const redis of [await open(t), (await openNodeRedis(t)) as never as Redis]) {
        await holder.set("settled", "old");
        const waiting = new Redlock([redis], { retryCount: -1 }).acquire(["settled"], LONG_TTL);
        const refused = assert.rejects(waiting, /changed its server or database|put the database in its URL/);
        await eventually(() => isIn(0, "{settled}:fl:q"), "the wait");
        await redis.select(3);
        await holder.del("settled");
        await refused;
        assert.deepEqual([await isIn(0, "settled"), await isIn(3, "settled")], [false, false]);
    }
});

/** Counts the fencelock clients that are connected to a server: each subscribes to a channel of its own. */
async function countClients(own: Server): Promise<number> {
    return Number((await own.command(`EVAL "return #redis.call('PUBSUB', 'CHANNELS')" 0`)).slice(1));
}

test("a Redis client for each request leaves few connections, and harms no lock", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const tenant = (name: string) => open(t, { port: own.port, keyPrefix: `${name}:` });
    const [first, second, third] = [await tenant("first"), await tenant("second"), await tenant("third")];
    const expiring = await new Redlock([first]).acquire(["a"], LONG_TTL);
    const renewed = new Mutex(second, "a", { lockTimeout: LONG_TTL });
    await renewed.acquire();
    const reused = new DistributedLock("a", {
        client: third,
        ttl: LONG_TTL,
        timeout: LONG_WAIT,
    });
    await reused.acquire();
    await reused.release();
    await Promise.all([first, second, third].map((redis) => Promise.all([once(redis, "end"), redis.quit()])));
    const perClient = (await countClients(own)) / 3;
    // The clients stay reachable, so that no garbage collection closes anything.
    const requests: Redis[] = [];
    for (let request = 0; request < 60; request++) {
        const redis = await tenant(`tenant-${request}`);
        requests.push(redis);
        await new Redlock([redis])
            .using(["a", "b"].slice(request % 2), LONG_TTL, async () => {
                // A release that fails must not keep its client connected either.
                await redis.del("b");
            })
            .catch(() => undefined);
        await redis.quit();
    }
    await eventually(async () => (await countClients(own)) <= 20 * perClient, "few clients are left");
    assert.deepEqual([perClient >= 1, renewed.isAcquired, requests.length], [true, true, 60]);
    await expiring.release();
    await reused.acquire();
    await reused.release();
    await renewed.release();
});

test("a client that moves among all databases, and open clients of many tenants, keep their connections", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const moving = await open(t, { port: own.port });
    const tenants = await Promise.all(
        Array.from({ length: 20 }, (_, at) => open(t, { port: own.port, keyPrefix: `${at}:` })),
    );
    const lock = async (redis: Redis) => (await new Redlock([redis]).acquire(["a"], LONG_TTL)).release();
    const round = async () => {
        for (let database = 0; database < 16; database++) {
            await moving.select(database);
            await lock(moving);
        }
        await Promise.all(tenants.map(lock));
        return moving.pubsub("CHANNELS") as Promise<string[]>;
    };
    const before = await round();
    const after = await round();
    assert.ok(before.length >= 36);
    assert.deepEqual(
        before.filter((channel) => !after.includes(channel)),
        [],
    );
});

test("the check does not connect a lazy client", async () => {
    const { code, output } = await run(
        server.url,
        `import { Redis } from "ioredis";
        import Redlock from "fencelock/redlock";
        const redis = new Redis(process.env.FENCELOCK_URL, { lazyConnect: true });
        await new Redlock([redis]).using(["lazy"], ${LONG_TTL}, async () => undefined);
        console.log(redis.status);`,
    );
    assert.deepEqual([code, output.trim()], [0, "wait"]);
});

test("connect and DistributedLock refuse a client that has selected a database", async (t) => {
    await server.command("ACL SETUSER no-info on >secret ~* &* +@all -client|info");
    const nodeRedis = await openNodeRedis(t);
    const [valkey, limited] = [await openValkey(t), await openValkey(t, { username: "no-info", password: "secret" })];
    await Promise.all([nodeRedis.select(4), valkey.call("SELECT", 4), limited.call("SELECT", 4)]);
    for (const redis of [nodeRedis, valkey, limited]) {
        await assert.rejects(connect(redis, PATIENT), REFUSED);
        await assert.rejects(new DistributedLock("selected", { client: redis }).acquire(), REFUSED);
    }
    for (const options of [{ lazy: true }, { prefix: "shop:" }]) {
        await assert.rejects(connect(nodeRedis, options), { message: /selected database 4.*6379\/4/ });
    }
    await nodeRedis.select(0);
    await (await connect(nodeRedis, PATIENT)).close();
    const lock = new DistributedLock("selected", { client: nodeRedis, ttl: LONG_TTL });
    await lock.acquire();
    await lock.release();
});

test("a blocked client gets no lock before it has told its database", async (t) => {
    const [selected, plain] = [await openNodeRedis(t), await openNodeRedis(t)];
    const impatient = await openValkey(t, { commandTimeout: 500 });
    await Promise.all([selected.select(4), impatient.call("SELECT", 4)]);
    const blocked = [selected.blPop("jobs", 0), plain.blPop("jobs", 0)];
    impatient.blpop("jobs", 0).catch(() => undefined);
    const unanswered = { name: "UnavailableError", message: /BLPOP.*URL/ };
    const [lazy, lazyPlain] = await Promise.all([
        connect(selected, { lazy: true, ...PATIENT }),
        connect(plain, { lazy: true, ...PATIENT }),
        assert.rejects(connect(selected, { connectTimeout: 2000 }), unanswered),
        assert.rejects(connect(impatient, { connectTimeout: 2000 }), unanswered),
        assert.rejects(
            new DistributedLock("blocked", {
                client: selected,
                timeout: 0,
            }).acquire(),
            unanswered,
        ),
    ]);
    t.after(() => Promise.all([lazy.close(), lazyPlain.close()]));
    await assert.rejects(lazy.lock("blocked").tryAcquire(), unanswered);
    const waits = Promise.all([
        assert.rejects(connect(selected, PATIENT), REFUSED),
        assert.rejects(lazy.lock("blocked").acquire(), REFUSED),
        lazyPlain.lock("blocked").using(() => undefined),
    ]);
    await server.command(
        `EVAL "redis.call('RPUSH', 'jobs', 1) redis.call('SELECT', 4) redis.call('RPUSH', 'jobs', 1, 2)" 0`,
    );
    await Promise.all([waits, ...blocked]);
});

test("connect refuses a client that selects a database meanwhile", async (t) => {
    const redis = await open(t);
    await Promise.all([assert.rejects(connect(redis, PATIENT), REFUSED), redis.select(4)]);
});

test("redlock 4 locks whatever the client's own evalsha does", async (t) => {
    const odd = [
        (redis: Redis) => promisify(redis.evalsha).bind(redis),
        () => () => assert.fail("only the program's own scripts are known"),
    ];
    for (const make of odd) {
        const redis = await open(t);
        Object.assign(redis, { evalsha: make(redis) });
        await (await new Redlock4([redis]).lock("odd", LONG_TTL)).unlock();
    }
});

test("a waiter polls at the program's own pace, and still gets a release at once", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const redis = await open(t, { port: own.port });
    const slow = { retryCount: 1, retryDelay: LONG_WAIT };
    const holder = await new Redlock([redis]).acquire(["a", "b", "mutex:c"], LONG_TTL);
    const waits = Promise.all([
        new Redlock([redis], slow).acquire(["a"], LONG_TTL),
        new Redlock4([redis], slow).lock("b", LONG_TTL),
        new Mutex(redis, "c", { retryInterval: LONG_WAIT, acquireTimeout: LONG_WAIT, refreshInterval: 0 }).acquire(),
    ]);
    await eventually(async () => (await redis.exists("{a}:fl:q", "{b}:fl:q", "{mutex:c}:fl:q")) === 3, "the waiters");
    const deadline = async () => {
        const entries = Object.entries(await redis.hgetall("{a}:fl:w"));
        return Number.parseInt(entries.find(([field]) => field.startsWith("@"))?.[1] ?? "", 10);
    };
    const first = await deadline();
    await eventually(async () => (await deadline()) >= first + 3000, "a heartbeat");
    // Without the pace, each waiter polls 30 times before its first heartbeat.
    assert.ok(Number(/cmdstat_zrank:calls=(\d+)/.exec(await redis.info("commandstats"))?.[1]) < 20);
    await holder.release();
    await waits;
});

test("redlock's errors keep their message in JSON", async (t) => {
    const redis = await open(t);
    await redis.set("json", "theirs");
    const emitted: Error[] = [];
    const five = new Redlock([redis], ONCE).on("error", (error) => emitted.push(error));
    const calls = [five.acquire(["json"], LONG_TTL), new Redlock4([redis], ONCE).lock("json", LONG_TTL)];
    const errors = await Promise.all(
        calls.map((call) =>
            call.then(
                () => assert.fail(),
                (error: Error) => error,
            ),
        ),
    );
    assert.equal(emitted.length, 1);
    for (const error of [...errors, ...emitted]) {
        assert.equal(JSON.parse(JSON.stringify(error)).message, error.message);
    }
});

test("the engine connects while the probe is written", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const redis = await open(t, { port: own.port });
    const admin = await open(t, { port: own.port });
    const countConnections = async () => /total_connections_received:(\d+)/.exec(await admin.info("stats"))?.[1];
    const before = await countConnections();
    await admin.call("CLIENT", "PAUSE", LONG_TTL, "WRITE");
    const lock = new Redlock([redis], ONCE).acquire(["a"], LONG_TTL);
    await eventually(async () => (await countConnections()) !== before, "the engine's connection");
    await admin.call("CLIENT", "UNPAUSE");
    await (await lock).release();
});
