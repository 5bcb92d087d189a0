import { EventEmitter } from "node:events";
import { type AnyClient } from "./clients.js";
import { type Untyped } from "./common.js";
type Resource = string | string[];
type Callback<T> = (error: Untyped, value?: T) => void;
type ScriptFunction = (script: string) => string;
interface CompatibleRedisClient {
    eval(args: (string | number)[], callback?: (error: Error | null, result: Untyped) => void): Untyped;
}
interface Options {
    driftFactor?: number | undefined;
    retryCount?: number | undefined;
    retryDelay?: number | undefined;
    retryJitter?: number | undefined;
    lockScript?: ScriptFunction | string | undefined;
    unlockScript?: ScriptFunction | string | undefined;
    extendScript?: ScriptFunction | string | undefined;
}
declare class LockError extends Error {
    attempts: number;
    readonly name = "LockError";
    constructor(message?: string, attempts?: number, options?: {
        cause?: unknown;
    });
}
declare class Lock {
    redlock: Untyped;
    resource: Untyped;
    value: Untyped;
    expiration: number;
    attempts: number;
    fence?: number | undefined;
    attemptsRemaining?: Untyped;
    constructor(redlock: Untyped, resource: Untyped, value: Untyped, expiration: number, attempts?: number, attemptsRemaining?: number);
    unlock(callback?: Callback<void>): Promise<void>;
    extend(ttl: number, callback?: Callback<Lock>): Promise<Lock>;
}
declare class Redlock extends EventEmitter {
    static readonly Lock: typeof Lock;
    static readonly LockError: typeof LockError;
    Lock: typeof Lock;
    LockError: typeof LockError;
    servers: Untyped[];
    driftFactor: number;
    retryCount: number;
    retryDelay: number;
    retryJitter: number;
    constructor(servers: (AnyClient | CompatibleRedisClient)[], options?: Options);
    quit(callback?: Callback<Untyped>): Promise<Untyped>;
    lock(resource: Resource, ttl: number, callback?: Callback<Lock>): Promise<Lock>;
    lockWithOptions(resource: Resource, ttl: number, options: Options, callback?: Callback<Lock>): Promise<Lock>;
    disposer(resource: Resource, ttl: number, errorHandler?: Callback<void>): Untyped;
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
    Client: CompatibleRedisClient;
};
declare namespace Redlock {
    type Lock = Types["Lock"];
    type LockError = Types["LockError"];
    type Options = Types["Options"];
    type Callback<T> = (error: Untyped, value?: T) => void;
    type CompatibleRedisClient = Types["Client"];
    type EvalArg = string | number;
    type LockScriptFunction = ScriptFunction;
    type UnlockScriptFunction = ScriptFunction;
    type ExtendScriptFunction = ScriptFunction;
}
export = Redlock;
