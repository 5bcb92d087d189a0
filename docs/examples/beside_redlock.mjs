import { connect } from "fencelock";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import Redlock from "redlock";

const redis = new Redis(process.env.REDIS_URL);

const redlock = new Redlock([redis], { retryCount: 0 });
const client = await connect();
const old = await redlock.acquire(["invoice-17"], 10_000);
console.assert((await client.lock("invoice-17").tryAcquire()) === null);
await old.release();

const mutex = new Mutex(redis, "invoice-17");
const forMutex = await connect(process.env.FENCELOCK_URL, { prefix: "mutex:" });
await forMutex.lock("invoice-17").using(async () => {
    console.assert(!(await mutex.tryAcquire()));
});

await Promise.all([client.close(), forMutex.close(), redis.quit()]);
