import type { Lease } from "../api/lease.js";
interface HistoryBranch {
    last: number;
    readonly from: HistoryPosition | undefined;
    readonly depth: number;
}
interface HistoryPosition {
    readonly branch: HistoryBranch;
    readonly index: number;
}
type StepState = "waiting" | "held" | "failed" | "refused" | "ended" | "released";
interface AcquireRun {
    winner?: Step;
    unpairedFailures: number;
}
export declare class Step {
    readonly position: HistoryPosition;
    state: StepState;
    lease: Lease | null;
    error: unknown;
    outer: Step | undefined;
    isNested: boolean;
    run: AcquireRun;
    promise: Promise<true> | undefined;
    isAwaited: boolean;
    isUnwanted: boolean;
    constructor(position: HistoryPosition, state: StepState);
    get lastFinished(): HistoryPosition | undefined;
    isAfter(other: Step): boolean;
}
export declare function lastStep(lock: object): Step | undefined;
export declare function historyLifetime(lock: object): object | undefined;
export declare function visibleLeases(): Lease[];
export declare function recordAcquire(lock: object): Step;
export declare function recordRelease(lock: object, own: Step): void;
export {};
