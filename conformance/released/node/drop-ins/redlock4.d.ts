import { EventEmitter } from "node:events";
import { type AnyClient } from "./clients.js";
type Resource = string | string[];
type Callback<T> = (error: Error | null, value?: T) => void;
interface Options {
    driftFactor?: number | undefined;
    retryCount?: number | undefined;
    retryDelay?: number | undefined;
    retryJitter?: number | undefined;
}
declare class LockError extends Error {
    readonly attempts?: number | undefined;
    readonly name = "LockError";
    constructor(message?: string, attempts?: number | undefined, options?: {
        cause?: unknown;
    });
}
declare class Lock {
    readonly redlock: Redlock;
    resource: Resource;
    value: string;
    expiration: number;
    attempts: number;
    attemptsRemaining: number;
    fence: number | undefined;
    constructor(redlock: Redlock, resource: Resource, value: string, expiration: number, attempts?: number, attemptsRemaining?: number);
    unlock(callback?: Callback<void>): Promise<void>;
    extend(ttl: number, callback?: Callback<Lock>): Promise<Lock>;
}
declare class Redlock extends EventEmitter {
    readonly servers: AnyClient[];
    static readonly Lock: typeof Lock;
    static readonly LockError: typeof LockError;
    driftFactor: number;
    retryCount: number;
    retryDelay: number;
    retryJitter: number;
    constructor(servers: AnyClient[], options?: Options);
    quit(callback?: Callback<unknown[]>): Promise<unknown[]>;
    lock(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock>;
    lockWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock>;
    disposer(resource: Resource, ttl: number, errorHandler?: (error: Error) => void): unknown;
    unlock(lock: Lock, callback?: Callback<void>): Promise<void>;
    extend(lock: Lock, ttl: number, callback?: Callback<Lock>): Promise<Lock>;
    acquire(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock>;
    acquireWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock>;
    release(lock: Lock, callback?: Callback<void>): Promise<void>;
}
type Types = {
    Lock: Lock;
    LockError: LockError;
    Options: Options;
};
declare namespace Redlock {
    type Lock = Types["Lock"];
    type LockError = Types["LockError"];
    type Options = Types["Options"];
}
export = Redlock;
