import { type AnyClient } from "./clients.js";
import { type Untyped } from "./common.js";
export type RedisClient = AnyClient | {
    evalsha(...given: never[]): unknown;
};
export interface TimeoutOptions {
    lockTimeout?: number | undefined;
    acquireTimeout?: number | undefined;
    acquireAttemptsLimit?: number | undefined;
    retryInterval?: number | undefined;
    refreshInterval?: number | undefined;
}
export type LockLostCallback = (this: Mutex, error: LostLockError) => void;
export interface LockOptions extends TimeoutOptions {
    identifier?: string | undefined;
    identifierSuffix?: string | undefined;
    acquiredExternally?: true | undefined;
    externallyAcquiredIdentifier?: string | undefined;
    onLockLost?: LockLostCallback | undefined;
}
export declare const defaultTimeoutOptions: {
    lockTimeout: number;
    acquireTimeout: number;
    acquireAttemptsLimit: number;
    retryInterval: number;
};
export declare class TimeoutError extends Error {
}
export declare class LostLockError extends Error {
}
export declare class Mutex implements AsyncDisposable {
    _kind: string;
    _key: string;
    _client: Untyped;
    _limit: number | undefined;
    _permits: number;
    constructor(client: RedisClient, key: string, options?: LockOptions);
    get identifier(): string;
    get _identifier(): string;
    set _identifier(identifier: string);
    get isAcquired(): boolean;
    get fence(): number | undefined;
    acquire(abortSignal?: AbortSignal): Promise<void>;
    tryAcquire(abortSignal?: AbortSignal): Promise<boolean>;
    stopRefresh(): void;
    release(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
export declare class Semaphore extends Mutex {
    constructor(client: RedisClient, key: string, limit: number, options?: LockOptions);
}
export declare class MultiSemaphore extends Semaphore {
    constructor(client: RedisClient, key: string, limit: number, permits: number, options?: LockOptions);
}
export declare class RedlockMutex extends Mutex {
    constructor(clients: RedisClient[], key: string, options?: LockOptions);
}
export declare class RedlockSemaphore extends Semaphore {
    constructor(clients: RedisClient[], key: string, limit: number, options?: LockOptions);
}
export declare class RedlockMultiSemaphore extends MultiSemaphore {
    constructor(clients: RedisClient[], key: string, limit: number, permits: number, options?: LockOptions);
}
