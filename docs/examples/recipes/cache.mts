// cache.py says how this recipe works, and what can go wrong. All callers in a process share one promise per key, and its error. They
// wait for a running `compute` without a limit, so give it its own timeout. Just after an invalidation, `cached` can
// still return the old value, if an earlier `fill` call is still finishing.

import { fenced } from "fencelock";
import { locks, redis } from "./clients.mts";

const fills = new Map<string, Promise<string>>();

export async function cached(key: string, compute: () => Promise<string>): Promise<string> {
    const value = await redis.get(key);
    if (value !== null) return value;
    const filling = fills.get(key) ?? fill(key, compute).finally(() => fills.delete(key));
    fills.set(key, filling);
    return filling;
}

async function fill(key: string, compute: () => Promise<string>): Promise<string> {
    let value: string | null;
    const lock = locks.lock(`fill:${key}`, { ttl: 10_000 });
    let lease = await lock.tryAcquire();
    if (lease === null) {
        const reading = locks.lock(lock.name, { ttl: 10_000, shared: true });
        value = await reading.using({ timeout: 30_000 }, () => redis.get(key));
        if (value !== null) return value;
        lease = await lock.acquire({ timeout: 30_000 }); // the holder has failed
    }
    try {
        value = await redis.get(key); // an earlier holder may have stored it
        if (value !== null) return value;
        value = await compute();
        await fenced(redis, lease).run(["SET", key, value, "EX", 300]);
        return value;
    } finally {
        await lease.release().catch(() => {});
    }
}
