// Checks a cart out. After a loss, `using` keeps the other locks until the function ends, and then rejects.

import { setTimeout as sleep } from "node:timers/promises";
import { connect, fenced } from "fencelock";
import { Redis } from "ioredis";

const cart = ["item-7", "item-2", "item-7"];
const redis = new Redis(process.env.REDIS_URL as string);
await using client = await connect();
await client.lockAll(new Set(cart)).using({ timeout: 5000 }, async (leases) => {
    await sleep(10, undefined, { signal: leases.signal }); // a payment, which a loss stops
    await fenced(redis, leases).run(...cart.map((item) => ["DECR", `stock:${item}`]));
});
await redis.quit();
