import { type Body } from "../scopes/scope.js";
import type { Client } from "./client.js";
import { Lease } from "./lease.js";
import { type AcquireOptions, type TryAcquireOptions } from "./options.js";
export declare class Lock {
    readonly name: string;
    readonly client: Client;
    private constructor();
    acquire(options?: AcquireOptions): Promise<Lease>;
    tryAcquire(options?: TryAcquireOptions): Promise<Lease | null>;
    using<T>(options: AcquireOptions, body: Body<T>): Promise<T>;
    using<T>(body: Body<T>): Promise<T>;
}
