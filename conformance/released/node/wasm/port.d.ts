import type * as Native from "../native.js";
import { type Exports } from "./exports.js";
import type { Told } from "./runner.js";
import { type Listener, type Session } from "./session.js";
export interface Operation {
    readonly session?: Session;
    readonly releases?: number;
    readonly answers?: boolean;
    readonly renewed?: number | undefined;
    readonly ended?: ((told: Told) => void) | undefined;
    readonly giveUp?: () => void;
    readonly closes?: boolean;
}
type Begun = Operation & {
    readonly session: Session;
};
export declare class Port implements Native.Port, Listener {
    constructor(numbers: Float64Array, deliver: (count: number, others: unknown[] | null) => void);
    static errorKinds(): [number, string][];
    static lossReasons(): string[];
    static forwardLog(rank: number): void;
    static released(lock: string): Native.Failure;
    begin(operation: Begun, call: (calls: Exports, number: number, now: number) => void): number;
    open(giveUp: () => void): number;
    conclude(number: number, failure?: Native.Failure): void;
    grantTogether(number: number, [first, ...others]: number[]): void;
    refuse(failure: Native.Failure): number;
    cancel(number: number): void;
    told(session: Session, told: Told[]): void;
    add(session: Session, lease: number, renewed?: number): number;
    addTelling(session: Session, lease: number, renewed?: number): number;
    isHeld(lease: number): boolean;
    remaining(lease: number): number;
    replicas(lease: number): number;
    slot(lease: number): number;
    ownerToken(lease: number): string;
    isDone(lease: number): boolean;
    lostReason(lease: number): string | null;
    check(lease: number): Native.Failure | null;
    takeOther(lease: number): [number, number, number] | null;
    watch(lease: number): void;
    beginMarkDone(lease: number): number;
    beginRenew(lease: number): number;
    beginRelease(lease: number, limit?: number | null): number;
    handOn(lease: number): boolean;
    leave(lease: number): boolean;
    discard(lease: number): void;
    keep(session: Session): void;
    close(session: Session, grace: number): number;
    ended(session: Session, text: string): void;
    end(): void;
}
export {};
