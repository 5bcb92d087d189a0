import { type Exports } from "./exports.js";
import { type Instance } from "./instance.js";
import { type SharedState } from "./shared-state.js";
export interface Address {
    host?: string;
    port?: number;
    path?: string;
    tls?: TlsSettings;
}
export interface TlsSettings {
    server_name: string;
    verify: "full" | "chain" | "none";
    min_version: "1.2" | "1.3";
    max_version?: "1.2" | "1.3";
    ca?: string;
    cert?: string;
    key?: string;
    alpn?: string;
    no_sni?: boolean;
}
export declare const Cause: {
    readonly NETWORK: 0;
    readonly NO_TLS: 1;
    readonly UNKNOWN_CA: 2;
    readonly OTHER_NAME: 3;
    readonly OUT_OF_DATE: 4;
    readonly BAD_CERTIFICATE: 5;
    readonly NO_COMMON_VERSION: 6;
    readonly CLIENT_CERTIFICATE: 7;
    readonly OTHER: 9;
};
export interface ConnectionHandler {
    onOpen(): void;
    onTlsStarted(certificate: Uint8Array, alpn: string): void;
    onData(bytes: Uint8Array): void;
    onBroken(cause: number, text: string): void;
}
export interface Connection {
    write(bytes: Uint8Array): void;
    startTls?(tls: TlsSettings): void;
    close(): void;
}
export type Dial = (address: Address, handler: ConnectionHandler) => Connection;
export interface ModuleEvent {
    kind: number;
    of: number;
    number: number;
    detail: number;
    payload: unknown;
}
export interface EventSink {
    handleEvents(events: ModuleEvent[]): void;
    scheduleCheck(at: number): void;
    handleTakeover(): void;
    handleTrap(text: string): void;
}
export declare const delayUntil: (at: number, now: number) => number;
export declare class Runner {
    readonly instance: Instance;
    readonly state: SharedState;
    readonly thread: number;
    readonly dial: Dial;
    readonly sink: EventSink;
    writeCount: number;
    client: number;
    constructor(instance: Instance, state: SharedState, thread: number, dial: Dial, sink: EventSink);
    query<T>(call: (wasm: Exports, now: number) => T, fallback: T): T;
    run(call: (wasm: Exports, now: number) => void, turn?: boolean, mayTakeOver?: boolean): void;
    yieldConnections(): void;
    disconnect(): void;
}
