// redis-semaphore's Mutex, with its defaults: a TTL of 10 s, renewal every 8 s, and polling every 10 ms.

import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import { serve, url } from "./serve.mjs";

const redis = new Redis(url);

await serve(
    "redis-semaphore",
    async (name) => {
        const mutex = new Mutex(redis, name, { acquireTimeout: 60_000 });
        await mutex.acquire();
        return mutex;
    },
    (mutex) => mutex.release(),
    {
        async fresh(name) {
            const mutex = new Mutex(redis, name);
            await mutex.acquire();
            await mutex.release();
        },
        pollMs: 10,
        keep: {
            async take(name, ttl) {
                // Like its default, renew after four fifths of the TTL.
                const options = { lockTimeout: ttl, refreshInterval: ttl * 0.8, onLockLost: () => {} };
                const mutex = new Mutex(redis, name, options);
                await mutex.acquire();
                return mutex;
            },
            isHeld: (mutex) => mutex.isAcquired,
        },
        end: () => redis.quit(),
    },
);
