import { Redis } from "ioredis";
import { RedisLock } from "./redis-lock.js";

export const redis = new Redis(process.env.REDIS_URL, { keyPrefix: "cinema:" });

/** Books a seat, and returns whether it was free. */
export async function book(seat, guest) {
    const lock = new RedisLock(redis, `lock:${seat}`);
    await lock.acquire();
    try {
        if (await redis.exists(seat)) {
            return false;
        }
        await redis.set(seat, guest);
        return true;
    } finally {
        await lock.release();
    }
}
