import { Redis } from "ioredis";
import { Mutex, Semaphore } from "redis-semaphore";

export const redis = new Redis(process.env.REDIS_URL);

/** Returns a cached report. Each report is rendered once, and two at a time at most. */
export async function report(name, render) {
    const mutex = new Mutex(redis, name);
    const renderers = new Semaphore(redis, "renderers", 2);
    await mutex.acquire();
    try {
        if (!(await redis.exists(name))) {
            await renderers.acquire();
            await redis.set(name, await render(name));
        }
        return await redis.get(name);
    } finally {
        await renderers.release();
        await mutex.release();
    }
}
