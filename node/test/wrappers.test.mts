// Tests the drop-ins with Redis clients that have their own version of a method, such as for tracing or for a prefix.

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { Mutex } from "fencelock/redis-semaphore";
import Redlock from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { Redis } from "ioredis";
import { closedPort, eventually, LONG_TTL, serve, server } from "./server.mjs";

serve();

type Arguments = unknown[];

/** Each function acquires the key `mutex:NAME`, and returns a function that releases it. */
const DROP_INS = {
    async redlock(redis: Redis, name: string) {
        const lock = await new Redlock([redis]).acquire([`mutex:${name}`], LONG_TTL);
        return () => lock.release();
    },
    async redlock4(redis: Redis, name: string) {
        const lock = await new Redlock4([redis]).lock(`mutex:${name}`, LONG_TTL);
        return () => lock.unlock();
    },
    async mutex(redis: Redis, name: string) {
        const mutex = new Mutex(redis, name, { lockTimeout: LONG_TTL });
        await mutex.acquire();
        return () => mutex.release();
    },
};

/** Returns a client whose method passes its arguments through a function. */
function wrapped(t: TestContext, method: string, change: (args: Arguments) => Arguments, options = {}): Redis {
    const redis = new Redis({ host: "127.0.0.1", port: server.port, ...options }).on("error", () => undefined);
    t.after(() => redis.disconnect());
    const original = Reflect.get(redis, method).bind(redis);
    return Object.assign(redis, { [method]: (...args: Arguments) => original(...change(args)) });
}

/** Adds a prefix to each key, also in a list and in a command of ioredis. */
function addPrefix(args: Arguments): Arguments {
    return args.map((value) => {
        if (typeof value === "string") {
            return value.replace(/^mutex:/, "tenant:$&");
        }
        const command = value as { args?: Arguments } | undefined;
        if (command?.args !== undefined) {
            command.args = addPrefix(command.args);
        }
        return Array.isArray(value) ? addPrefix(value) : value;
    });
}

for (const [dropIn, methods] of [
    ["redlock", ["sendCommand", "eval", "evalsha"]],
    ["redlock4", ["sendCommand", "eval", "evalsha"]],
    ["mutex", ["sendCommand", "eval", "evalsha", "set"]],
] as const) {
    const acquire = DROP_INS[dropIn];
    for (const method of methods) {
        test(`${dropIn} accepts a client that traces ${method}, and probes it at each acquire`, async (t) => {
            const trace = t.mock.fn((args: Arguments) => args);
            const redis = wrapped(t, method, trace, { db: 3, keyPrefix: "shop:" });
            const release = await acquire(redis, "traced");
            assert.equal(await redis.exists("mutex:traced"), 1);
            assert.deepEqual(await redis.keys("*probe*"), []);
            await release();
            trace.mock.resetCalls();
            await (await acquire(redis, "traced"))();
            assert.ok(trace.mock.callCount() > 0);
        });

        test(`${dropIn} refuses a client whose ${method} changes the keys`, async (t) => {
            const redis = wrapped(t, method, addPrefix);
            const refusal = { name: "InvalidArgumentError", message: new RegExp(`its own ${method}\\(.*the keys`) };
            await assert.rejects(acquire(redis, "prefixed"), refusal);
            await assert.rejects(acquire(redis, "prefixed"), refusal);
            assert.equal(await server.command("EXISTS mutex:prefixed"), ":0");
        });
    }
}

test("a wrapper that begins to change the keys is refused from then on", async (t) => {
    let change = (args: Arguments) => args;
    const redis = wrapped(t, "evalsha", (args) => change(args));
    await (await DROP_INS.redlock(redis, "tenants"))();
    change = addPrefix;
    await assert.rejects(DROP_INS.redlock(redis, "tenants"), /its own evalsha/);
});

test("a subclass that changes the keys is refused", async (t) => {
    class Tenant extends Redis {}
    function evalsha(this: Redis, ...args: Arguments): unknown {
        return Reflect.apply(Redis.prototype.evalsha, this, addPrefix(args));
    }
    Object.assign(Tenant.prototype, { evalsha });
    const redis = new Tenant(server.url);
    t.after(() => redis.disconnect());
    await assert.rejects(DROP_INS.redlock(redis, "subclass"), /its own evalsha/);
});

test("a signal ends the wait for a check", async (t) => {
    const redis = wrapped(t, "set", (args) => args, { port: await closedPort(), maxRetriesPerRequest: null });
    const controller = new AbortController();
    const waiting = new Mutex(redis, "aborted").acquire(controller.signal);
    controller.abort(new Error("enough"));
    await assert.rejects(waiting, /enough/);
});

/** Objects that pass their calls on to a client, after they have passed the arguments through a function. */
const FORWARDERS: Record<string, (redis: Redis, change: (args: Arguments) => Arguments) => object> = {
    "an object with the client in a field": (redis, change) => ({ redis, ...forwardingMethods(redis, change) }),
    "a service around such an object": (redis, change) =>
        Object.assign(Object.create(forwardingMethods(redis, change)), { connection: { redis }, sendCommand() {} }),
    "an object with the client behind a getter": (redis, change) =>
        Object.create(Object.defineProperty(forwardingMethods(redis, change), "client", { get: () => redis })),
    "an object with another client of the same database": (redis, change) => ({
        subscriber: redis.duplicate({ lazyConnect: true }),
        redis,
        ...forwardingMethods(redis, change),
    }),
    "a proxy without a target": (redis, change) => {
        const methods = forwardingMethods(redis, change);
        return new Proxy({}, { get: (_, name) => Reflect.get(name in methods ? methods : redis, name) });
    },
};

function forwardingMethods(redis: Redis, change: (args: Arguments) => Arguments): object {
    const forward =
        (name: string) =>
        (...args: Arguments) =>
            Reflect.get(redis, name).apply(redis, change(args));
    return Object.fromEntries(["eval", "evalsha", "set"].map((name) => [name, forward(name)]));
}

for (const [dropIn, acquire] of Object.entries(DROP_INS)) {
    for (const [what, wrap] of Object.entries(FORWARDERS)) {
        test(`${dropIn} accepts ${what}, unless it changes the keys`, async (t) => {
            const redis = new Redis({ host: "127.0.0.1", port: server.port, db: 4, keyPrefix: "shop:" });
            t.after(() => redis.disconnect());
            const release = await acquire(wrap(redis, (args) => args) as Redis, "forwarded");
            assert.equal(await redis.exists("mutex:forwarded"), 1);
            await release();
            assert.equal(await redis.exists("mutex:forwarded"), 0);
            const refusal = { name: "InvalidArgumentError", message: /does not write the keys/ };
            await assert.rejects(acquire(wrap(redis, addPrefix) as Redis, "forwarded"), refusal);
        });
    }
}

test("a wrapper is checked again when it shows another client", async (t) => {
    const [used, other] = [5, 6].map((db) => wrapped(t, "ping", (args) => args, { db })) as [Redis, Redis];
    const wrapper = { client: used, ...forwardingMethods(used, (args) => args) };
    await (await DROP_INS.mutex(wrapper as never, "changed"))();
    wrapper.client = other;
    await assert.rejects(DROP_INS.mutex(wrapper as never, "changed"), /does not write the keys/);
});

test("a wrapper that hides its client is refused with advice", async (t) => {
    const redis = wrapped(t, "ping", (args) => args);
    const wrapper = forwardingMethods(redis, (args) => args) as Redis;
    await assert.rejects(DROP_INS.mutex(wrapper, "hidden"), /give the client itself/);
});

test("a proxy for each request adds no listeners to its client, whose end still ends a wait", async (t) => {
    const redis = wrapped(t, "ping", (args) => args);
    const countListeners = () => redis.eventNames().map((event) => [event, redis.listenerCount(event)]);
    await redis.ping();
    const first = Proxy.revocable(redis, {});
    await (await DROP_INS.mutex(first.proxy, "proxied"))();
    first.revoke();
    const before = countListeners();
    const release = await DROP_INS.mutex(new Proxy(redis, {}), "proxied");
    assert.deepEqual(countListeners(), before);
    const waiting = new Mutex(new Proxy(redis, {}), "proxied", { acquireTimeout: LONG_TTL }).acquire();
    redis.disconnect();
    await assert.rejects(waiting, { name: "ClosedError" });
    await release();
});

test("acquires through a wrapper keep their order, even if the first check is slower", async (t) => {
    const redis = wrapped(t, "ping", (args) => args);
    const run = redis.eval.bind(redis) as (...args: Arguments) => Promise<unknown>;
    let calls = 0;
    let hasSecondWritten = false;
    const slowAtFirst = async (...args: Arguments) => {
        if (++calls === 1) {
            await eventually(() => hasSecondWritten, "the second probe");
            await eventually(async () => (await redis.keys("ahead:probe*")).length === 0, "the second check's end");
        }
        const reply = await run(...args);
        hasSecondWritten = true;
        return reply;
    };
    const redlock = new Redlock([Object.assign(redis, { eval: slowAtFirst })], { retryCount: 0 });
    await Promise.all([redlock.acquire(["ahead"], LONG_TTL), assert.rejects(redlock.acquire(["ahead"], LONG_TTL))]);
});
