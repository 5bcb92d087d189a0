// Tests the drop-ins with Redis clients that have their own version of a method, such as for tracing or for a prefix.

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { Mutex } from "fencelock/redis-semaphore";
import Redlock from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import { Redis } from "ioredis";
import { closedPort, LONG_TTL, serve, server } from "./server.mjs";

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
    ["redlock4", ["sendCommand", "eval"]],
    ["mutex", ["sendCommand", "eval", "evalsha", "set"]],
] as const) {
    const acquire = DROP_INS[dropIn];
    for (const method of methods) {
        test(`${dropIn} accepts a client that traces ${method}, and checks it once`, async (t) => {
            const trace = t.mock.fn((args: Arguments) => args);
            const redis = wrapped(t, method, trace, { db: 3, keyPrefix: "shop:" });
            const release = await acquire(redis, "traced");
            assert.equal(await redis.exists("mutex:traced"), 1);
            assert.deepEqual(await redis.keys("*probe*"), []);
            await release();
            trace.mock.resetCalls();
            await (await acquire(redis, "traced"))();
            assert.equal(trace.mock.callCount(), 0);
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

test("a check that can't be sent is an outage, and the next acquire repeats it", async (t) => {
    const redis = wrapped(t, "set", (args) => args, { lazyConnect: true, enableOfflineQueue: false });
    const isReady = new Promise((resolve) => redis.once("ready", resolve));
    await assert.rejects(DROP_INS.mutex(redis, "later"), { name: "UnavailableError", retryable: true });
    await isReady;
    await (await DROP_INS.mutex(redis, "later"))();
});

test("a signal ends the wait for a check", async (t) => {
    const redis = wrapped(t, "set", (args) => args, { port: await closedPort(), maxRetriesPerRequest: null });
    const controller = new AbortController();
    const waiting = new Mutex(redis, "aborted").acquire(controller.signal);
    controller.abort(new Error("enough"));
    await assert.rejects(waiting, /enough/);
});
