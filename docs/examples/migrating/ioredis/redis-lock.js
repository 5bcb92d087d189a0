// A lock by SET NX, as many projects have one.

import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";

const RELEASE = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])";

export class RedisLock {
    token = randomUUID();

    constructor(redis, name) {
        Object.assign(this, { redis, name });
    }

    async acquire() {
        while (!(await this.redis.set(this.name, this.token, "PX", 10_000, "NX"))) {
            await pause(10);
        }
    }

    async release() {
        await this.redis.eval(RELEASE, 1, this.name, this.token);
    }
}
