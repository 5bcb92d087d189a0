import { createClient } from "redis";
import { redisLock } from "./redis-lock.js";

export const redis = await createClient({ url: process.env.REDIS_URL }).connect();
const withLock = redisLock(redis);

/** Sells one piece, and returns whether there was one. */
export function sell(article) {
    return withLock(`lock:${article}`, async () => {
        const left = Number(await redis.get(article));
        if (left > 0) {
            await redis.set(article, left - 1);
        }
        return left > 0;
    });
}
