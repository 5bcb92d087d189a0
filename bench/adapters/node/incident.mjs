// redis-semaphore's Mutex in bench/incident.py, which describes the requests.

import { createInterface } from "node:readline";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";

const PENDING = 0;
const FAILED = -1;

const [ttlMs, url] = process.argv.slice(2);
const redis = new Redis(url);
// By default, a wait fails after 10 s, and a lost lock ends the process.
const options = { lockTimeout: Number(ttlMs), acquireTimeout: Infinity, onLockLost: () => {} };
const held = new Map();
const ends = [];

async function acquire(name) {
    const mutex = new Mutex(redis, name, options);
    await mutex.acquire();
    return mutex;
}

async function pair(name) {
    const index = ends.push(PENDING) - 1;
    try {
        const mutex = await acquire(name);
        await mutex.release();
        ends[index] = process.hrtime.bigint();
    } catch (error) {
        console.error(String(error));
        ends[index] = FAILED;
    }
}

for await (const line of createInterface({ input: process.stdin })) {
    const [request, prefix, count = 0] = line.split(" ");
    const names = Array.from({ length: Number(count) }, (_, i) => `${prefix}-${i}`);
    if (request === "hold") {
        held.set(prefix, await Promise.all(names.map(acquire)));
    } else if (request === "free") {
        await Promise.all(held.get(prefix).map((mutex) => mutex.release()));
    } else if (request === "start") {
        names.forEach(pair);
    }
    console.log(request === "ends" ? `ok ${ends.join(" ")}` : "ok");
}
redis.disconnect();
