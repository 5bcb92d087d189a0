// Tests that a drop-in locks where its Redis client does, also if the client's settings don't say so, or change.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { connect, InvalidArgumentError, Lock as OwnLock, setLog } from "fencelock";
import { Mutex, Semaphore } from "fencelock/redis-semaphore";
import Redlock, { Lock, Redlock as Sesame } from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { type Command, Redis, type RedisOptions } from "ioredis";
import { createClient } from "redis";
import { eventually, LONG_TTL, LONG_WAIT, PATIENT, run, serve, server, startServer } from "./server.mjs";

serve();
setLog(() => undefined);

const ONCE = { retryCount: 0 };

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

    test(`${kind} follows each database that node-redis selects`, async (t) => {
        const redis = await createClient({ url: server.url }).connect();
        t.after(() => redis.destroy());
        for (const database of [3, 5, 0]) {
            await redis.select(database);
            const release = await acquire(redis as never, name);
            assert.ok(await isIn(database, `mutex:${name}`));
            await release();
            assert.deepEqual(await redis.keys("*mutex:*probe*"), []);
        }
    });

    test(`${kind} leaves a database of a raw SELECT when ioredis does`, async (t) => {
        const reconnect = (redis: Redis) => Promise.all([once(redis, "ready"), redis.disconnect(true)]);
        for (const leave of [(redis: Redis) => redis.select(0), reconnect]) {
            const redis = await open(t);
            await redis.call("SELECT", 4);
            for (const database of [4, 0]) {
                const release = await acquire(redis, name);
                assert.ok(await isIn(database, `mutex:${name}`));
                await release();
                await leave(redis);
            }
        }
    });

    test(`${kind} follows a raw SELECT after its first lock`, async (t) => {
        const ioredis = () => open(t);
        const nodeRedis = async () => {
            const redis = await createClient({ url: server.url }).connect();
            t.after(() => redis.destroy());
            return redis as never;
        };
        type NodeRedis = ReturnType<typeof createClient>;
        const ways: [() => Promise<Redis>, (redis: Redis & NodeRedis) => Promise<unknown>][] = [
            [ioredis, (redis: Redis) => redis.call("SELECT", 4)],
            [ioredis, (redis: Redis) => redis.pipeline().call("SELECT", 4).exec()],
            [nodeRedis, (redis: NodeRedis) => redis.sendCommand(["SELECT", "4"])],
            [nodeRedis, (redis: NodeRedis) => redis.withTypeMapping({}).select(4)],
            [nodeRedis, (redis: NodeRedis) => redis.multi().select(4).exec()],
            [nodeRedis, (redis: NodeRedis) => redis.multi().select(4).execAsPipeline()],
        ];
        for (const [connectRedis, select] of ways) {
            const redis = await connectRedis();
            // The first lock stays held, so a wait for it in its database would fail.
            const releaseFirst = await acquire(redis, name);
            await select(redis as never);
            const releaseSecond = await acquire(redis, name);
            assert.ok(await isIn(4, `mutex:${name}`));
            await Promise.all([releaseFirst(), releaseSecond()]);
        }
    });

    test(`${kind} follows the selected database of a client with its own method`, async (t) => {
        for (const method of ["sendCommand", "evalsha"] as const) {
            for (const databases of [
                [0, 4],
                [4, 0, 3],
            ]) {
                const redis = await open(t);
                t.mock.method(redis, method);
                for (const database of databases) {
                    await redis.call("SELECT", database);
                    const release = await acquire(redis, name);
                    assert.ok(await isIn(database, `mutex:${name}`));
                    await release();
                }
            }
        }
    });

    test(`${kind} does not follow a select() that the server has refused`, async (t) => {
        const redis = await open(t);
        await assert.rejects(redis.select(99));
        const release = await acquire(redis, name);
        assert.ok(await isIn(0, `mutex:${name}`));
        await release();
    });

    test(`${kind} follows a selected database although an ACL forbids the probe`, async (t) => {
        const username = `exact-${name}`;
        await server.command(`ACL SETUSER ${username} on >secret ~mutex:${name} ~{mutex:${name}* &* +@all`);
        const redis = await open(t, { username, password: "secret" });
        await redis.call("SELECT", 3);
        const release = await acquire(redis, name);
        assert.ok(await isIn(3, `mutex:${name}`));
        await release();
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

    test(`${kind} follows a new address once the client uses it, and releases a lock where it was taken`, async (t) => {
        const other = await startServer();
        t.after(other.stop);
        const redis = await open(t);
        const releaseFirst = await acquire(redis, `${name}-first`);
        redis.options.port = other.port;
        const releaseSecond = await acquire(redis, `${name}-second`);
        assert.ok(await isIn(0, `mutex:${name}-second`));
        redis.disconnect(true);
        await once(redis, "ready");
        const releaseThird = await acquire(redis, `${name}-third`);
        assert.ok(await isIn(0, `mutex:${name}-third`, other));
        await Promise.all([releaseFirst(), releaseSecond(), releaseThird()]);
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

    test(`${kind} locks although the check is blocked, mocked or denied`, async (t) => {
        const blocked = await open(t);
        blocked.blpop("nothing", 0).catch(() => undefined);
        await (await acquire(blocked, name))();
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
            assert.ok(mocked.mock.callCount() < 10);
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

test("the late answer of a busy client serves the next lock", async (t) => {
    const messages: string[] = [];
    setLog(({ message }) => messages.push(message));
    t.after(() => setLog(() => undefined));
    const redis = await open(t);
    await redis.call("SELECT", 3);
    const redlock = new Redlock([redis], ONCE);
    for (const database of [0, 3]) {
        const popped = redis.blpop("busy", 0);
        const lock = await redlock.acquire(["late"], LONG_TTL);
        assert.ok(await isIn(database, "late"));
        await lock.release();
        await (await open(t, { db: 3 })).lpush("busy", "job");
        await popped;
        await eventually(() => messages.some((message) => /too busy/.test(message)), "the warning");
    }
});

test("the check stays out of an open transaction", async (t) => {
    const redis = await open(t);
    const redlock = new Redlock([redis], ONCE);
    await redis.multi({ pipeline: false });
    await redis.ping();
    await (await redlock.acquire(["transaction"], LONG_TTL)).release();
    assert.deepEqual(await redis.exec(), [[null, "PONG"]]);
});

async function lockOnce(redis: unknown, name: string, database = 0): Promise<void> {
    const lock = await new Redlock([redis as Redis], ONCE).acquire([name], LONG_TTL);
    assert.ok(await isIn(database, name));
    await lock.release();
}

test("a transaction that prevents the check of a raw SELECT gets a warning", async (t) => {
    const messages: string[] = [];
    setLog(({ message }) => messages.push(message));
    t.after(() => setLog(() => undefined));
    const redis = await open(t);
    await lockOnce(redis, "prevented");
    await redis.call("SELECT", 3);
    await redis.multi({ pipeline: false });
    await lockOnce(redis, "prevented");
    await eventually(() => messages.some((message) => /open transaction/.test(message)), "the warning");
});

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
    const base = await open(t);
    const derived: unknown = Object.create(base);
    await lockOnce(derived, "unwatched");
    await base.call("SELECT", 3);
    await lockOnce(derived, "unwatched", 3);
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    t.mock.method(redis, "sendCommand");
    await lockOnce(redis, "unwatched");
    await redis.sendCommand(["SELECT", "3"]);
    await lockOnce(redis, "unwatched", 3);
});

test("a wrapped client is checked again after a raw SELECT", async (t) => {
    const redis = await open(t);
    const wrapper = { redis, eval: redis.eval.bind(redis), evalsha: redis.evalsha.bind(redis) };
    await lockOnce(wrapper, "wrapped");
    await redis.call("SELECT", 4);
    await lockOnce(wrapper, "wrapped", 4);
});

test("a selected database is followed although the client may not run EVAL", async (t) => {
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    t.mock.method(redis, "EVAL", () => Promise.reject(new Error("NOPERM")));
    await redis.select(3);
    await lockOnce(redis, "no-eval", 3);
});

test("the check does not call a program's stub of node-redis's eval", async (t) => {
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    const stub = t.mock.method(redis, "eval", () => Promise.resolve(42));
    await redis.select(3);
    await lockOnce(redis, "stubbed", 3);
    assert.equal(stub.mock.callCount(), 0);
});

test("a first lock that is taken only in the database of the settings is free", async (t) => {
    await server.command("SET mutex:elsewhere other");
    for (const acquire of [
        (redis: Redis) => new Redlock([redis], ONCE).acquire(["mutex:elsewhere"], LONG_TTL),
        (redis: Redis) => new Mutex(redis, "elsewhere", { acquireAttemptsLimit: 1, refreshInterval: 0 }).acquire(),
    ]) {
        const redis = await open(t);
        await redis.call("SELECT", 3);
        await acquire(redis);
        assert.equal(await redis.del("mutex:elsewhere"), 1);
    }
});

test("a refused first lock follows the check of another call", async (t) => {
    await server.command("SET refused other");
    const redis = await open(t);
    await redis.call("SELECT", 3);
    const redlock = new Redlock([redis], ONCE);
    // The second call's check ends while the first call waits in the database of the settings.
    await Promise.all([
        redlock.acquire(["refused"], LONG_TTL, { retryCount: 1, retryDelay: 500, retryJitter: 0 }),
        redlock.acquire(["checked"], LONG_TTL),
    ]);
    assert.equal(await redis.del("refused", "checked"), 2);
});

test("a waiter follows the first selection of a client that has locked before", async (t) => {
    const nodeRedis = await createClient({ url: server.url }).connect();
    t.after(() => nodeRedis.destroy());
    const holder = await open(t);
    for (const redis of [await open(t), nodeRedis as never as Redis]) {
        await lockOnce(redis, "settled");
        await holder.set("settled", "old");
        const waiting = new Redlock([redis], { retryCount: -1 }).acquire(["settled"], LONG_TTL);
        await eventually(() => isIn(0, "{settled}:fl:q"), "the wait");
        await redis.select(3);
        await holder.del("settled");
        const lock = await waiting;
        assert.deepEqual([await isIn(0, "settled"), await isIn(3, "settled")], [false, true]);
        await lock.release();
    }
});

test("a move keeps the timeout of its acquire", async (t) => {
    const [redis, holder] = [await open(t), await open(t)];
    await holder.set("moved", "old");
    await redis.call("SELECT", 4);
    const spy = t.mock.method(OwnLock.prototype, "acquire");
    const waiting = new Redlock([redis], { retryCount: LONG_WAIT, retryDelay: 100 }).acquire(["moved"], LONG_TTL);
    await eventually(() => isIn(0, "{moved}:fl:q"), "the wait");
    await holder.del("moved");
    await (await waiting).release();
    const [first = 0, second = first] = spy.mock.calls.map((call) => call.arguments[0]?.timeout);
    assert.ok(second < first);
});

test("a client that keeps moving gets no lock", async (t) => {
    const redis = await open(t);
    const { acquire } = OwnLock.prototype;
    let database = 0;
    t.mock.method(OwnLock.prototype, "acquire", async function (this: OwnLock, options: object) {
        await redis.call("SELECT", ++database);
        return await acquire.call(this, options);
    });
    await assert.rejects(new Redlock([redis], ONCE).acquire(["restless"], LONG_TTL), /keeps changing its database/);
    assert.equal(await isIn(database - 1, "restless"), false);
});

test("the clients of former databases are closed", async (t) => {
    const own = await startServer();
    t.after(own.stop);
    const { code } = await run(
        own.url,
        `import { setTimeout } from "node:timers/promises";
        import { setFlagsFromString } from "node:v8";
        import { runInNewContext } from "node:vm";
        import { Redis } from "ioredis";
        import Redlock from "fencelock/redlock";
        setFlagsFromString("--expose-gc");
        const redis = new Redis(process.env.FENCELOCK_URL);
        for (let database = 0; database < 16; database++) {
            await redis.select(database);
            await new Redlock([redis]).using(["a"], ${LONG_TTL}, async () => undefined);
        }
        while (new Set((await redis.client("LIST")).match(/ db=\\d+/g)).size > 6) {
            runInNewContext("gc")();
            await setTimeout(10);
        }
        redis.disconnect();`,
    );
    assert.equal(code, 0);
});

test("a difference that can't be proven gets a warning", async (t) => {
    const messages: string[] = [];
    setLog(({ message }) => messages.push(message));
    t.after(() => setLog(() => undefined));
    await server.command("ACL SETUSER unproven on >secret ~unproven ~{unproven* &* +@all -client|info");
    const redis = await open(t, { username: "unproven", password: "secret" });
    await redis.call("SELECT", 3);
    await (await new Redlock([redis], ONCE).acquire(["unproven"], LONG_TTL)).release();
    await eventually(() => messages.some((message) => /did not see a lock/.test(message)), "the warning");
});

test("the check waits only briefly for a blocked client", async () => {
    const { code, output } = await run(
        server.url,
        `import timers from "node:timers";
        const start = timers.setTimeout;
        const delays = [];
        timers.setTimeout = (call, delay, ...rest) => (delays.push(delay), start(call, delay, ...rest));
        const { Redis } = await import("ioredis");
        const { Redlock } = await import("fencelock/redlock");
        const redis = new Redis(process.env.FENCELOCK_URL);
        await redis.ping();
        redis.blpop("nothing", 0).catch(() => undefined);
        delays.length = 0;
        await (await new Redlock([redis]).acquire(["blocked"], ${LONG_TTL})).release();
        console.log(delays.includes(300), delays.includes(2000));
        redis.disconnect();`,
    );
    assert.deepEqual([code, output.trim()], [0, "true false"]);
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

test("a lock of another process is found in a selected database", async (t) => {
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    await redis.select(3);
    await redis.set("passed", "value");
    await new Lock(new Redlock([redis]), ["passed"], "value", [], Number.POSITIVE_INFINITY).release();
    assert.equal(await redis.exists("passed"), 0);
});

test("connect keeps its keys, and warns of a client that has others", async (t) => {
    const messages: string[] = [];
    setLog(({ message }) => messages.push(message));
    t.after(() => setLog(() => undefined));
    const redis = await createClient({ url: server.url }).connect();
    t.after(() => redis.destroy());
    await (await connect(redis, PATIENT)).close();
    await redis.select(4);
    await using client = await connect(redis, PATIENT);
    await client.lock("kept").using(async () => assert.ok(await isIn(0, "kept")));
    await eventually(() => messages.length > 0, "the warning");
    assert.equal(messages.filter((message) => /does not see the keys/.test(message)).length, 1);
});

test("redlock 4 locks whatever the client's own evalsha does", async (t) => {
    const odd = [
        (redis: Redis) => promisify(redis.evalsha).bind(redis),
        () => () => undefined,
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

test("a waiter leaves a database of a raw SELECT when ioredis does", async (t) => {
    const [redis, holder] = [await open(t), await open(t, { db: 4 })];
    await holder.set("waiter", "old");
    await redis.call("SELECT", 4);
    const waiting = new Redlock([redis], { retryCount: -1 }).acquire(["waiter"], LONG_TTL);
    await eventually(() => isIn(4, "{waiter}:fl:q"), "the wait");
    await Promise.all([once(redis, "ready"), redis.disconnect(true)]);
    await holder.del("waiter");
    const lock = await waiting;
    assert.deepEqual([await isIn(0, "waiter"), await isIn(4, "waiter")], [true, false]);
    await lock.release();
});
