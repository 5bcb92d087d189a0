import { Redis } from "ioredis";
import Redlock, { ExecutionError } from "redlock";

export const redis = new Redis(process.env.REDIS_URL);
const redlock = new Redlock([redis], { retryCount: 1000, retryDelay: 20, retryJitter: 10 });

export function transfer(from, to, amount) {
    return redlock.using([`account:${from}`, `account:${to}`], 5000, async (signal) => {
        const [source, target] = (await redis.hmget("balances", from, to)).map(Number);
        if (signal.aborted) {
            throw signal.error;
        }
        await redis.hset("balances", from, source - amount, to, target + amount);
    });
}

/** Returns whether a reminder may be sent: once a minute at most. */
export async function mayRemind(customer) {
    try {
        await redlock.acquire([`reminder:${customer}`], 60_000, { retryCount: 0 });
        return true;
    } catch (error) {
        if (error instanceof ExecutionError) {
            return false;
        }
        throw error;
    }
}
