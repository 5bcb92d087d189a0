import type * as Native from "../native.js";
import { type Exports } from "./exports.js";
import type { ModuleEvent } from "./runner.js";
import { type Session, type SessionListener } from "./session.js";
export interface Operation {
    readonly session?: Session;
    readonly releases?: number;
    readonly result?: (done: ModuleEvent) => unknown;
    readonly onOutcome?: ((event: ModuleEvent) => void) | undefined;
    readonly cancel?: () => void;
    readonly closes?: boolean;
}
type SessionOperation = Operation & {
    readonly session: Session;
};
interface Resumable {
    accept(): boolean;
    resume(): number;
}
export declare const internalFailure: (text: string) => Native.Failure;
export declare class Port implements Native.Port, SessionListener {
    constructor(numbers: Float64Array, deliver: (count: number, others: unknown[] | null) => void);
    static errorKinds(): [number, string][];
    static lossReasons(): string[];
    static forwardLog(rank: number): void;
    static released(lock: string): Native.Failure;
    begin(operation: SessionOperation, call: (wasm: Exports, number: number, now: number) => void): number;
    beginGroup(cancel: () => void): number;
    finishGroup(number: number, failure?: Native.Failure): void;
    grantGroup(number: number, [first, ...others]: number[], group: Resumable): void;
    reject(failure: Native.Failure): number;
    cancel(number: number): void;
    handleEvents(session: Session, events: ModuleEvent[]): void;
    addLease(session: Session, lease: number, acquire?: Operation): number;
    addLingeringLease(session: Session, lease: number): number;
    accept(lease: number): boolean;
    beginResume(lease: number): number;
    isHeld(lease: number): boolean;
    remaining(lease: number): number;
    replicas(lease: number): number;
    slot(lease: number): number;
    ownerToken(lease: number): string;
    isDone(lease: number): boolean;
    lostReason(lease: number): string | null;
    check(lease: number): Native.Failure | null;
    fencedName(lease: number, hasMark: boolean): string | Native.Failure;
    confirm(lease: number): void;
    takeOther(lease: number): [number, number, number] | null;
    watch(lease: number): void;
    beginMarkDone(lease: number): number;
    beginRenew(lease: number): number;
    beginRelease(lease: number, limit?: number | null): number;
    beginDetach(lease: number, keep?: number | null): number | Native.Failure;
    handOn(lease: number): boolean;
    leave(lease: number): boolean;
    discard(lease: number): void;
    addSession(session: Session): void;
    close(session: Session, grace: number): number;
    handleTrap(session: Session, text: string): void;
    end(): void;
}
export {};
