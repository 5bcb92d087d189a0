import { type RedisClient } from "../redis/clients.js";
import { Client } from "./client.js";
import type { Lease } from "./lease.js";
export interface DistributedLockOptions {
    url?: string | undefined;
    client?: Client | undefined;
    ttl?: number | undefined;
    timeout?: number | undefined;
    label?: string | undefined;
}
type WithRedisClient = Omit<DistributedLockOptions, "client"> & {
    client?: Client | RedisClient | undefined;
};
export declare class DistributedLock {
    readonly name: string;
    constructor(name: string, options: WithRedisClient);
    constructor(name: string, options?: DistributedLockOptions);
    get lease(): Lease | null;
    acquire(): Promise<true>;
    release(): Promise<true>;
}
export {};
