import { type Holder } from "./holder.js";
export type LossReason = "expired" | "refused" | "max_hold" | "closed" | "forked" | "session" | "failed_over";
export type ErrorDetail = "no_permission" | "open_transaction";
export interface ErrorDetails {
    lock?: string | undefined;
    retryable?: boolean;
    ambiguous?: boolean;
    detail?: ErrorDetail | undefined;
    reason?: LossReason | undefined;
    holder?: Holder | null | undefined;
    cause?: unknown;
}
export declare abstract class FencelockError extends Error {
    abstract readonly code: string;
    abstract readonly kind: string;
    abstract readonly number: number;
    readonly lock: string | undefined;
    readonly retryable: boolean;
    readonly ambiguous: boolean;
    readonly detail?: ErrorDetail | undefined;
    constructor(message: string, details?: ErrorDetails);
}
export declare class AcquireTimeoutError extends FencelockError {
    readonly name = "AcquireTimeoutError";
    readonly code = "ERR_FENCELOCK_ACQUIRE_TIMEOUT";
    readonly kind = "acquire_timeout";
    readonly number = 1;
    readonly holder: Holder | null;
    constructor(message: string, details?: ErrorDetails);
}
export declare class WouldDeadlockError extends FencelockError {
    readonly name = "WouldDeadlockError";
    readonly code = "ERR_FENCELOCK_WOULD_DEADLOCK";
    readonly kind = "would_deadlock";
    readonly number = 2;
}
export declare class NotHeldError extends FencelockError {
    readonly name = "NotHeldError";
    readonly code = "ERR_FENCELOCK_NOT_HELD";
    readonly kind = "not_held";
    readonly number = 3;
}
export declare class LockLostError extends FencelockError {
    readonly name = "LockLostError";
    readonly code = "ERR_FENCELOCK_LOST";
    readonly kind = "lost";
    readonly number = 4;
    readonly reason: LossReason;
    constructor(message: string, details: ErrorDetails & {
        reason: LossReason;
    });
}
export declare class UnavailableError extends FencelockError {
    readonly name = "UnavailableError";
    readonly code = "ERR_FENCELOCK_UNAVAILABLE";
    readonly kind = "unavailable";
    readonly number = 5;
}
export declare class DeniedError extends FencelockError {
    readonly name = "DeniedError";
    readonly code = "ERR_FENCELOCK_DENIED";
    readonly kind = "denied";
    readonly number = 6;
}
export declare class AcquireCancelledError extends FencelockError {
    readonly name = "AcquireCancelledError";
    readonly code = "ERR_FENCELOCK_CANCELLED";
    readonly kind = "cancelled";
    readonly number = 7;
}
export declare class ClosedError extends FencelockError {
    readonly name = "ClosedError";
    readonly code = "ERR_FENCELOCK_CLOSED";
    readonly kind = "closed";
    readonly number = 8;
}
export declare class InvalidArgumentError extends FencelockError {
    readonly name = "InvalidArgumentError";
    readonly code = "ERR_FENCELOCK_INVALID_ARGUMENT";
    readonly kind = "invalid_argument";
    readonly number = 9;
}
export declare class UnsupportedError extends FencelockError {
    readonly name = "UnsupportedError";
    readonly code = "ERR_FENCELOCK_UNSUPPORTED";
    readonly kind = "unsupported";
    readonly number = 10;
}
export declare class BackendError extends FencelockError {
    readonly name = "BackendError";
    readonly code = "ERR_FENCELOCK_BACKEND";
    readonly kind = "backend";
    readonly number = 11;
    readonly replies?: unknown[] | undefined;
}
export declare class InternalError extends FencelockError {
    readonly name = "InternalError";
    readonly code = "ERR_FENCELOCK_INTERNAL";
    readonly kind = "internal";
    readonly number = 12;
}
