import type { ConnectParts, Failure } from "../native.js";
import { type Exports } from "./exports.js";
import { Runner, type Told, type Users } from "./runner.js";
export interface Listener {
    told(session: Session, told: Told[]): void;
    ended(session: Session, text: string): void;
}
export declare const LAST_CALL: number;
export declare function forwardLog(rank: number): void;
export declare function latestSession(): Session;
export interface Shared {
    readonly memory: WebAssembly.Memory;
    readonly control: SharedArrayBuffer;
}
export declare class Session implements Users {
    readonly listener: Listener;
    readonly runner: Runner;
    readonly shared: Shared | undefined;
    server: string;
    prefix: string;
    readonly leases: Map<number, number>;
    private constructor();
    static make(listener: Listener, url: string, parts: ConnectParts): Session | Failure;
    get isOver(): boolean;
    begin(call: (calls: Exports, now: number) => void, atOnce: boolean): void;
    expect(ttl: number | undefined): void;
    finish(): boolean;
    forget(): void;
    tell(told: Told[]): void;
    takenOver(): void;
    ended(text: string): void;
}
