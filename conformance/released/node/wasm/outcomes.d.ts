import type { Told } from "./runner.js";
import type { Session } from "./session.js";
export declare class Outcomes {
    readonly numbers: Float64Array;
    readonly deliver: (count: number, others: unknown[] | null) => void;
    readonly read: (session: Session, told: Told) => void;
    constructor(numbers: Float64Array, deliver: (count: number, others: unknown[] | null) => void, read: (session: Session, told: Told) => void);
    told(session: Session, told: Told[]): void;
    granted(number: number, lease: number, fence: number, waited: number): void;
    done(number: number): void;
    add(number: number, failed: boolean, outcome: unknown): void;
}
