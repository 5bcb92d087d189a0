import type { Failure } from "../native.js";
import type { Lock, StartAcquire } from "./lock.js";
import { type Port } from "./port.js";
import type { Runner } from "./runner.js";
interface GroupHandle {
    readonly runner: Runner;
    readonly number: number;
}
export declare function checkGroup(locks: readonly Lock[]): Failure | undefined;
export declare class GroupAcquire {
    readonly port: Port;
    readonly locks: readonly Lock[];
    readonly start: (wait: number) => StartAcquire;
    readonly group: GroupHandle;
    private constructor();
    static begin(port: Port, locks: readonly Lock[], start: (wait: number) => StartAcquire, wait: number): number;
    accept(): boolean;
    resume(): number;
}
export {};
