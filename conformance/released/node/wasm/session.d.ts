import type { Client, ConnectParts, Failure } from "../native.js";
import { type Exports } from "./exports.js";
import { type EventSink, type ModuleEvent, Runner } from "./runner.js";
export interface SessionListener {
    handleEvents(session: Session, events: ModuleEvent[]): void;
    handleTrap(session: Session, text: string): void;
}
export declare const EXIT_CALL: number;
export declare function forwardLog(rank: number): void;
export declare function latestSession(): Session;
export interface SharedClient {
    readonly memory: WebAssembly.Memory;
    readonly mutex: Int32Array;
    readonly state: SharedArrayBuffer;
    readonly client: number;
}
export declare class Session implements EventSink {
    readonly listener: SessionListener;
    readonly runner: Runner;
    server: string;
    prefix: string;
    expirySupport: Client["expirySupport"];
    credentialsSource: number;
    readonly leases: Map<number, number>;
    private constructor();
    static make(listener: SessionListener, url: string, parts: ConnectParts): Session | Failure;
    get shared(): SharedClient | undefined;
    get hasTrapped(): boolean;
    begin(call: (wasm: Exports, now: number) => void, atOnce: boolean): void;
    scheduleCheck(at: number): void;
    closeAtExit(): boolean;
    forget(): void;
    handleEvents(events: ModuleEvent[]): void;
    handleTakeover(): void;
    handleTrap(text: string): void;
}
