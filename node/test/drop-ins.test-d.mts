// Compiled but not run: code that was written for the types of the replaced libraries must still compile.

import { type LockOptions, Mutex } from "fencelock/redis-semaphore";
import Redlock, {
    ExecutionError,
    type ExecutionResult,
    type Lock,
    type RedlockUsingContext,
    Redlock as Sesame,
    type Settings,
} from "fencelock/redlock";
import Redlock4 from "fencelock/redlock4";
import type { Cluster, Redis } from "ioredis";

export async function five(redis: Redis | Cluster, settings: Settings, some: Partial<Settings>): Promise<unknown> {
    const scripts: { acquireScript?: string | ((script: string) => string) } = {};
    const redlock = new Redlock([redis], some, scripts);
    const result: ExecutionResult = { attempts: [] };
    const double: Lock = {
        redlock,
        resources: [],
        value: "",
        attempts: [],
        expiration: 0,
        release: async () => result,
        extend: async () => double,
    };
    const clients: Set<Redis | Cluster> = redlock.clients;
    const voters: Set<Redis | Cluster> | undefined = (await result.attempts[0])?.votesFor;
    const numbers: number[] = [settings.retryCount, redlock.settings.retryDelay];
    const whole: Settings = redlock.settings;
    // @ts-expect-error -- the settings of a call are still checked
    await redlock.acquire(["a"], 5, { retryCount: "5" });
    return [double, clients, voters, numbers, whole, redlock.scripts.acquireScript.hash];
}

export class Busy extends ExecutionError {
    override name = "Busy";
}

export async function fork(redis: Redis, context: RedlockUsingContext): Promise<[number, number, Sesame]> {
    const settings: Settings = { db: 1 };
    const redlock = new Sesame([redis], settings);
    context.lock = await redlock.acquire(["a"], 5);
    return [(await context.lock.release()).start, redlock.settings.db, context.lock.redlock];
}

export async function four(client: Redlock4.CompatibleRedisClient, done: Redlock4.Callback<void>): Promise<unknown> {
    const unlockScript: Redlock4.UnlockScriptFunction = (script) => script;
    const redlock = new Redlock4([client], { lockScript: "", unlockScript });
    const resource: string = (await redlock.lock("a", 5, (error) => error.code)).resource;
    const lock = new Redlock4.Lock(redlock, resource, null, 0, 1);
    const closed: Promise<void> = redlock.quit(done);
    const attempts: number = new redlock.LockError().attempts;
    const servers: Redlock4.CompatibleRedisClient[] = redlock.servers;
    return [lock, closed, attempts, servers, redlock.disposer("a", 5, done)];
}

export class Unprefixed extends Mutex {
    constructor(client: Pick<Redis, "eval" | "evalsha" | "get" | "set" | "zrem">, key: string, options?: LockOptions) {
        super(client, key, options);
        this._key = key;
    }

    holder(): Promise<string | null> {
        return this._client.get(this._key);
    }
}
