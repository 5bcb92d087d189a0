/**
 * The errors: the same kinds in every language of fencelock.
 *
 * Every error is a {@link FencelockError}, and says what happened, to which lock, and what to do.
 */

import type { Failure } from "../native.js";
import { type Holder, toHolder } from "./holder.js";
import { hidePasswords, withoutPassword } from "./text.js";

/** Why a lease was lost. */
export type LossReason =
    /** The lease ended before it could be renewed. */
    | "expired"
    /** The server no longer has the lease: released by `forceRelease`, deleted or forgotten. */
    | "refused"
    /** The lease was held for `maxHold`. */
    | "max_hold"
    /** The client was closed. */
    | "closed"
    /** The process forked (not in Node). */
    | "forked"
    /** The session with ZooKeeper ended. */
    | "session"
    /** Another server took over, and does not know of the lease. */
    | "failed_over";

/** Distinguishes an error from others of its kind. */
export type ErrorDetail =
    /** A `DeniedError`: Redis accepted the login, but the user lacks a permission. */
    | "no_permission"
    /** An `AcquireTimeoutError`: nobody holds the lock on PostgreSQL, but its last holder's transaction is open, or a waiter is first. */
    | "open_transaction";

/** The properties of an error besides its message. */
export interface ErrorDetails {
    /** The lock's name; `undefined` for an error without a lock. */
    lock?: string | undefined;
    /** Whether the same call may succeed later. */
    retryable?: boolean;
    /** Whether the server may have executed the command although no response arrived. */
    ambiguous?: boolean;
    /** Distinguishes the error from others of its kind. */
    detail?: ErrorDetail | undefined;
    /** Why the lease was lost. */
    reason?: LossReason | undefined;
    /** The lock's holder at a timeout. */
    holder?: Holder | null | undefined;
    /** The underlying error. */
    cause?: unknown;
}

/** Further classes for which an error passes `instanceof`: see `markAsTimeout`. */
const extraClasses = new WeakMap<object, readonly unknown[]>();

/** The base of every error of fencelock. */
export abstract class FencelockError extends Error {
    /** @internal */
    static override [Symbol.hasInstance](error: unknown): boolean {
        // biome-ignore-start lint/complexity/noThisInStatic: subclasses inherit this method, and `this` is the class being tested.
        const isOne = Function.prototype[Symbol.hasInstance].call(this, error);
        return isOne || extraClasses.get(error as object)?.includes(this) === true;
        // biome-ignore-end lint/complexity/noThisInStatic: as above.
    }

    /** The kind in Node's form, such as `"ERR_FENCELOCK_ACQUIRE_TIMEOUT"`. */
    abstract readonly code: string;
    /** The kind's name in every language of fencelock, such as `"acquire_timeout"`. */
    abstract readonly kind: string;
    /** The number of the kind, the same in every language. */
    abstract readonly number: number;
    /** The lock's name; `undefined` for an error without a lock. */
    readonly lock: string | undefined;
    /** Whether the same call may succeed later. */
    readonly retryable: boolean;
    /** Whether the server may have executed the command although no response arrived. */
    readonly ambiguous: boolean;
    /** Distinguishes the error from others of its kind; `undefined` for most errors. */
    declare readonly detail?: ErrorDetail | undefined;

    constructor(message = "", details: ErrorDetails = {}) {
        super(hidePasswords(String(message)), details.cause === undefined ? undefined : { cause: details.cause });
        this.lock = details.lock && withoutPassword(details.lock);
        this.retryable = details.retryable ?? false;
        this.ambiguous = details.ambiguous ?? false;
        if (details.detail !== undefined) {
            this.detail = details.detail;
        }
    }
}

/** The timeout passed while another client held the lock. */
export class AcquireTimeoutError extends FencelockError {
    /** The class's name. */
    override readonly name = "AcquireTimeoutError";
    readonly code = "ERR_FENCELOCK_ACQUIRE_TIMEOUT";
    readonly kind = "acquire_timeout";
    readonly number = 1;
    /**
     * The lock's holder at the timeout; the first holder if there were several. `null` if the lock had just become free, or the server
     * did not name the holder within 200 ms. Like `message`, it is left out of the error's JSON.
     */
    declare readonly holder: Holder | null;

    constructor(message = "", details: ErrorDetails = {}) {
        super(message, details);
        setHolder(this, details.holder ?? null);
    }
}

/** The property is not enumerable, so that a server that responds with an error's JSON does not reveal the holder's host. */
function setHolder(error: FencelockError, holder: Holder | null): void {
    Object.defineProperty(error, "holder", { value: holder, configurable: true, writable: true });
}

/** The caller holds this lock already, and would wait for itself. */
export class WouldDeadlockError extends FencelockError {
    /** The class's name. */
    override readonly name = "WouldDeadlockError";
    readonly code = "ERR_FENCELOCK_WOULD_DEADLOCK";
    readonly kind = "would_deadlock";
    readonly number = 2;
}

/** There is nothing to release: the lock was never acquired, or is already released. */
export class NotHeldError extends FencelockError {
    /** The class's name. */
    override readonly name = "NotHeldError";
    readonly code = "ERR_FENCELOCK_NOT_HELD";
    readonly kind = "not_held";
    readonly number = 3;
}

/** The lease ended while it was in use. `reason` says why. */
export class LockLostError extends FencelockError {
    /** The class's name. */
    override readonly name = "LockLostError";
    readonly code = "ERR_FENCELOCK_LOST";
    readonly kind = "lost";
    readonly number = 4;
    /** Why the lease was lost. */
    readonly reason: LossReason;

    /** Creates the error, as for a test double. The default `reason` is `"expired"`. */
    constructor(message = "", details: ErrorDetails = {}) {
        super(message, details);
        this.reason = details.reason ?? "expired";
    }
}

/** The server can't be reached, or can't serve requests at the moment. */
export class UnavailableError extends FencelockError {
    /** The class's name. */
    override readonly name = "UnavailableError";
    readonly code = "ERR_FENCELOCK_UNAVAILABLE";
    readonly kind = "unavailable";
    readonly number = 5;
}

/** The server refused the password, the user or a command. */
export class DeniedError extends FencelockError {
    /** The class's name. */
    override readonly name = "DeniedError";
    readonly code = "ERR_FENCELOCK_DENIED";
    readonly kind = "denied";
    readonly number = 6;
}

/** The caller cancelled the wait. An acquire whose `signal` aborts rejects with the signal's reason instead. */
export class AcquireCancelledError extends FencelockError {
    /** The class's name. */
    override readonly name = "AcquireCancelledError";
    readonly code = "ERR_FENCELOCK_CANCELLED";
    readonly kind = "cancelled";
    readonly number = 7;
}

/** The client was closed. */
export class ClosedError extends FencelockError {
    /** The class's name. */
    override readonly name = "ClosedError";
    readonly code = "ERR_FENCELOCK_CLOSED";
    readonly kind = "closed";
    readonly number = 8;
}

/** An argument, an option or the URL is wrong, or conflicts with what the server has. */
export class InvalidArgumentError extends FencelockError {
    /** The class's name. */
    override readonly name = "InvalidArgumentError";
    readonly code = "ERR_FENCELOCK_INVALID_ARGUMENT";
    readonly kind = "invalid_argument";
    readonly number = 9;
}

/** This build of fencelock or this server does not support the requested feature. */
export class UnsupportedError extends FencelockError {
    /** The class's name. */
    override readonly name = "UnsupportedError";
    readonly code = "ERR_FENCELOCK_UNSUPPORTED";
    readonly kind = "unsupported";
    readonly number = 10;
}

/** The server answered with an error. */
export class BackendError extends FencelockError {
    /** The class's name. */
    override readonly name = "BackendError";
    readonly code = "ERR_FENCELOCK_BACKEND";
    readonly kind = "backend";
    readonly number = 11;
    /** After a failed command of `Fenced.run`: the replies of all commands, where a failure is its text. */
    declare readonly replies?: unknown[] | undefined;
}

/** A bug in fencelock. */
export class InternalError extends FencelockError {
    /** The class's name. */
    override readonly name = "InternalError";
    readonly code = "ERR_FENCELOCK_INTERNAL";
    readonly kind = "internal";
    readonly number = 12;
}

/** Makes a deadlock error also pass as an {@link AcquireTimeoutError}, for a wait that had a timeout. @internal */
export function markAsTimeout(error: WouldDeadlockError): WouldDeadlockError {
    extraClasses.set(error, [AcquireTimeoutError]);
    setHolder(error, null);
    return error;
}

type DetailsWithReason = ErrorDetails & { reason: LossReason };

/** The error classes, indexed by the number of their kind. */
const ERROR_CLASSES: (new (message: string, details: DetailsWithReason) => FencelockError)[] = [
    InternalError,
    AcquireTimeoutError,
    WouldDeadlockError,
    NotHeldError,
    LockLostError,
    UnavailableError,
    DeniedError,
    AcquireCancelledError,
    ClosedError,
    InvalidArgumentError,
    UnsupportedError,
    BackendError,
    InternalError,
];

const ofFullServers = new WeakSet<object>();

/** Converts a failure of the engine to an error. @internal */
export function toError(failure: Failure): FencelockError {
    const { message, lock, retryable, ambiguous } = failure;
    const reason = (failure.reason ?? "expired") as LossReason;
    const detail = failure.detail as ErrorDetail | undefined;
    const holder = failure.holder && toHolder(failure.holder);
    const errorClass = ERROR_CLASSES[failure.number] ?? InternalError;
    const error = new errorClass(message, { lock, retryable, ambiguous, reason, detail, holder });
    if (failure.outageCode === "OOM") {
        ofFullServers.add(error);
    }
    return error;
}

/** Whether Redis has refused a call because it is at its `maxmemory`. @internal */
export function isOfFullServer(error: unknown): error is UnavailableError {
    return ofFullServers.has(error as object);
}

/** Copies an error into another library's class, with that library's text first. It still passes as its own class. @internal */
export function asForeignError(
    error: UnavailableError,
    foreign: { prototype: object },
    text: string,
): UnavailableError {
    const copy = new UnavailableError(`${text} ${error.message}`, { ...error });
    extraClasses.set(copy, [UnavailableError, FencelockError]);
    return Object.setPrototypeOf(copy, foreign.prototype);
}

/** Returns the engine's result, or throws its error. @internal */
export function unwrap<T>(outcome: T | Failure): T {
    if (typeof outcome === "object" && outcome !== null && "retryable" in outcome) {
        throw toError(outcome as Failure);
    }
    return outcome as T;
}
