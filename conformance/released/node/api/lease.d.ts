import { type LossReason } from "../base/error.js";
import type { Lock } from "./lock.js";
import { type DetachOptions } from "./options.js";
export declare class Lease implements AsyncDisposable {
    readonly name: string;
    readonly fence: number;
    readonly waited: number;
    readonly lock: Lock;
    private constructor();
    isHeld(): boolean;
    remaining(): number;
    get replicas(): number;
    get slot(): number;
    lostReason(): LossReason | null;
    check(): void;
    get signal(): AbortSignal;
    renew(): Promise<void>;
    detach(options?: DetachOptions): Promise<string>;
    release(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
