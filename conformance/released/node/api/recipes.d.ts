import type { Holder } from "../base/holder.js";
import type { Lease } from "./lease.js";
import { type AcquireOptions, type TryAcquireOptions, type WatchOptions } from "./options.js";
export declare class Locks {
    acquire(options?: AcquireOptions): Promise<Lease[]>;
    tryAcquire(options?: TryAcquireOptions): Promise<Lease[] | null>;
    using<T>(options: AcquireOptions, body: (leases: Lease[]) => T | PromiseLike<T>): Promise<T>;
    using<T>(body: (leases: Lease[]) => T | PromiseLike<T>): Promise<T>;
}
export declare class Election {
    campaign(options?: AcquireOptions): Promise<Lease>;
    leader(): Promise<Holder | null>;
    watch(options?: WatchOptions): AsyncGenerator<Holder | null, void, undefined>;
}
