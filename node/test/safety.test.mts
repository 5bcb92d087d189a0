// Tests the options for a server that can't keep a lock, and for the recovery pause.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, DistributedLock, setLog } from "fencelock";
import { Mutex, Semaphore } from "fencelock/redis-semaphore";
import Redlock from "fencelock/redlock";
import { Redis } from "ioredis";
import { LONG_TTL, PATIENT, type Server, startServer } from "./server.mjs";

setLog(() => undefined);

let evicting: Server;
let redis: Redis;
before(async () => {
    evicting = await startServer("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru");
    redis = new Redis(evicting.url);
});
after(async () => {
    redis.disconnect();
    await evicting.stop();
});

test("an evicting server needs dangerAcceptUnsafeServer", async () => {
    const refusal = { name: "UnsupportedError", message: /allkeys-lru/ };
    await assert.rejects(connect(redis, PATIENT), refusal);
    await using refused = await connect(redis, { ...PATIENT, lazy: true });
    await assert.rejects(refused.lock("a").acquire(), refusal);
    await assert.rejects(new DistributedLock("a", { client: refused }).acquire(), refusal);
    await using allowed = await connect(redis, { ...PATIENT, dangerAcceptUnsafeServer: true });
    await (await allowed.lock("a").acquire()).release();
});

test("no TTL may exceed recoveryPause", async () => {
    await using paused = await connect(redis, { recoveryPause: 2000, lazy: true });
    paused.lock("a", { ttl: 2000 });
    assert.throws(() => paused.lock("a", { ttl: 3000 }), { name: "InvalidArgumentError", message: /recovery_pause/ });
    const url = `${evicting.url}?recovery_pause=2s`;
    await assert.rejects(connect(url, { recoveryPause: 0 }), /different values for recovery_pause/);
});

test("a bad value names its option", async () => {
    await assert.rejects(connect(evicting.url, { recoveryPause: -1 }), /recoveryPause/);
    await assert.rejects(connect(evicting.url, { recoveryPause: 30 }), /recovery_pause/);
    // @ts-expect-error A program without types may pass a text.
    await assert.rejects(connect(evicting.url, { dangerAcceptUnsafeServer: "false" }), /dangerAcceptUnsafeServer/);
});

test("the drop-ins lock on an evicting server", async () => {
    await using client = await connect(redis, { ...PATIENT, lazy: true });
    const redlock = new Redlock([client]);
    await (await redlock.acquire(["fixed", "other"], LONG_TTL)).release();
    assert.equal(await redlock.using(["renewed"], LONG_TTL, () => redis.exists("renewed")), 1);
    for (const lock of [new Mutex(client, "mutex"), new Semaphore(client, "semaphore", 2)]) {
        assert.ok(await lock.tryAcquire());
        await lock.release();
    }
});
