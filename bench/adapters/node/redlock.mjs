// redlock, with its default retry delays, but unlimited retries.

import { Redis } from "ioredis";
import Redlock from "redlock";
import { nothing, serve, url } from "./serve.mjs";

const redis = new Redis(url);
const redlock = new Redlock([redis], { retryCount: -1 });

await serve(
    "redlock",
    (name) => redlock.acquire([name], 10_000),
    (lock) => lock.release(),
    { fresh: (name) => redlock.using([name], 10_000, nothing), pollMs: 200, end: () => redis.quit() },
);
