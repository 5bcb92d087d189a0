import { type LockLostError } from "../base/error.js";
import type { Lease } from "./lease.js";
import type { Lock } from "./lock.js";
export interface AcquireMessage {
    readonly lock: Lock;
    readonly group: string;
    outcome?: string;
    result?: Lease | null;
    error?: unknown;
}
export interface LossMessage {
    readonly lease: Lease;
    readonly error: LockLostError;
}
