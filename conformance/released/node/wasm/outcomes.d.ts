import type { ModuleEvent } from "./runner.js";
import type { Session } from "./session.js";
export declare class Outcomes {
    readonly numbers: Float64Array;
    readonly deliver: (count: number, others: unknown[] | null) => void;
    readonly handleEvent: (session: Session, event: ModuleEvent) => void;
    constructor(numbers: Float64Array, deliver: (count: number, others: unknown[] | null) => void, handleEvent: (session: Session, event: ModuleEvent) => void);
    addEvents(session: Session, events: ModuleEvent[]): void;
    addGrant(number: number, lease: number, fence: number, waited: number): void;
    addDone(number: number): void;
    add(number: number, failed: boolean, outcome: unknown): void;
}
