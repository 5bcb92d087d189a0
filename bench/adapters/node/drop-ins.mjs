// A Node drop-in, or the library that it replaces: `drop-ins.mjs LIBRARY old|drop-in URL`. Both sides run the same
// code, except for the import that docs/migrate/node.md changes.

import { Redis } from "ioredis";
import { nothing, serveFresh, url } from "./serve.mjs";

const SLOTS = 10;
const [library, side] = process.argv.slice(2);
const redis = new Redis(url);

const load = (old, dropIn) => import(side === "old" ? old : `../../../node/dist/drop-ins/${dropIn}`);

function usingRedlock(Redlock) {
    const redlock = new Redlock([redis]);
    return (name) => redlock.using([name], 10_000, nothing);
}

async function acquireAndRelease(lock) {
    await lock.acquire();
    await lock.release();
}

const libraries = {
    redlock: async () => usingRedlock((await load("redlock", "redlock.mjs")).default),
    "sesamecare-redlock": async () => usingRedlock((await load("@sesamecare-oss/redlock", "redlock.mjs")).Redlock),
    async redlock4() {
        const { default: Redlock } = await load("redlock4", "redlock4.js");
        const redlock = new Redlock([redis]);
        return async (name) => (await redlock.lock(name, 10_000)).unlock();
    },
    async "redis-semaphore"() {
        const { Mutex } = await load("redis-semaphore", "redis-semaphore.js");
        return (name) => acquireAndRelease(new Mutex(redis, name));
    },
    async "redis-semaphore-slots"() {
        const { Semaphore } = await load("redis-semaphore", "redis-semaphore.js");
        return (name) => acquireAndRelease(new Semaphore(redis, name, SLOTS));
    },
};

await serveFresh(library, await libraries[library]());
await redis.quit();
