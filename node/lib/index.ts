/**
 * Distributed locks that a service can trust: on Redis, Valkey, PostgreSQL, ZooKeeper, Kubernetes or a file, with a
 * fencing token on every lock, waiters served first come, first served, and a holder that is notified when its lock is lost.
 *
 * Start with {@link connect}. All durations are in ms.
 *
 * @example
 * ```ts
 * import { connect } from "fencelock";
 *
 * const client = await connect(); // the URL from FENCELOCK_URL
 * await client.lock("orders").using(async (lease) => {
 *     console.log(lease.isHeld()); // prints: true
 * });
 * await client.close();
 * ```
 *
 * @module fencelock
 */

export { Client, connect, type Inspection, URL_VARIABLE } from "./api/client.js";
export type { AcquireMessage, LossMessage } from "./api/diagnostics.js";
export { DistributedLock, type DistributedLockOptions } from "./api/distributed.js";
export { Fenced, type FencedCommand, fenced } from "./api/fenced.js";
export { FencedFile } from "./api/fenced-file.js";
export { Lease } from "./api/lease.js";
export type { Leases } from "./api/leases.js";
export { Lock } from "./api/lock.js";
export type {
    AcquireOptions,
    CloseOptions,
    ConnectOptions,
    DetachOptions,
    ElectionOptions,
    EveryOptions,
    FencedOptions,
    FencedTarget,
    ListOptions,
    LockOptions,
    OnceOptions,
    Pem,
    TryAcquireOptions,
    WatchOptions,
} from "./api/options.js";
export { Election, Locks } from "./api/recipes.js";
export {
    AcquireCancelledError,
    AcquireTimeoutError,
    BackendError,
    ClosedError,
    DeniedError,
    type ErrorDetail,
    type ErrorDetails,
    FencelockError,
    InternalError,
    InvalidArgumentError,
    LockLostError,
    type LossReason,
    NotHeldError,
    UnavailableError,
    UnsupportedError,
    WouldDeadlockError,
} from "./base/error.js";
export type { Holder } from "./base/holder.js";
export type { Credentials, CredentialsFunction } from "./engine/credentials.js";
export { type LogLevel, type LogRecord, setLog } from "./engine/log.js";
export * as measurements from "./engine/measurements.js";
export type { RedisClient } from "./redis/clients.js";
export type { Body } from "./scopes/scope.js";
