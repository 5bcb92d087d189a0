import type { Lease } from "./lease.js";
interface Row {
    last: number;
    readonly from: Place | undefined;
    readonly depth: number;
}
interface Place {
    readonly row: Row;
    readonly at: number;
}
type State = "waiting" | "held" | "failed" | "ended" | "released";
export declare class Step {
    readonly place: Place;
    state: State;
    lease: Lease | null;
    error: unknown;
    outer: Step | undefined;
    nested: boolean;
    call: Promise<true> | undefined;
    awaited: boolean;
    unwanted: boolean;
    constructor(place: Place, state: State);
    get behind(): Place | undefined;
    isAfter(other: Step): boolean;
}
export declare function lastStep(lock: object): Step | undefined;
export declare function knownLeases(): Lease[];
export declare function beginAcquire(lock: object): Step;
export declare function endOwn(lock: object, own: Step): void;
export {};
