// entity.py says how this recipe works, and what can go wrong.

import { fenced, type Lease } from "fencelock";
import { locks, redis } from "./clients.mts";

type Job = (entity: string, lease: Lease) => Promise<unknown>;

export async function changed(entity: string, job: Job): Promise<void> {
    await redis.sadd("sync:changed", entity);
    await catchUp(entity, job);
}

export async function catchUp(entity: string, job: Job): Promise<void> {
    do {
        const lease = await locks.lock(`sync-job:${entity}`, { ttl: 10_000 }).tryAcquire();
        if (lease === null) return;
        try {
            const data = fenced(redis, lease);
            const [, isDue] = await data.run(["SMOVE", "sync:changed", "sync:begun", entity], ["SISMEMBER", "sync:begun", entity]);
            if (isDue) {
                await job(entity, lease);
                await data.run(["SREM", "sync:begun", entity]);
            }
        } finally {
            await lease.release().catch(() => {});
        }
        // Check after the release: until then, other callers leave their change to this one.
    } while (await redis.sismember("sync:changed", entity));
}

export const unfinished = () => redis.sunion("sync:changed", "sync:begun");
