// A lock by SET NX, as many projects have one.

import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";

const RELEASE = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])";

export function redisLock(redis) {
    return async (name, work) => {
        const token = randomUUID();
        while (!(await redis.set(name, token, { PX: 10_000, NX: true }))) {
            await pause(10);
        }
        try {
            return await work();
        } finally {
            await redis.eval(RELEASE, { keys: [name], arguments: [token] });
        }
    };
}
