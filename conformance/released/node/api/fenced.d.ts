import type { RedisClient } from "../redis/clients.js";
import { Lease } from "./lease.js";
import { type FencedOptions, type FencedTarget } from "./options.js";
export type FencedCommand = readonly (string | Uint8Array | number | bigint)[];
export declare function fenced(redis: RedisClient, lease: Lease, options?: FencedOptions): Fenced;
export declare function fenced(redis: RedisClient, target: FencedTarget): Fenced;
export declare class Fenced {
    run(...commands: FencedCommand[]): Promise<unknown[]>;
    runBuffer(...commands: FencedCommand[]): Promise<unknown[]>;
}
