import { type Control } from "./control.js";
import { type Exports } from "./exports.js";
import type { Instance } from "./instance.js";
export interface Where {
    host?: string;
    port?: number;
    path?: string;
    tls?: {
        server_name: string;
        min_version: "1.2" | "1.3";
        ca?: string;
        cert?: string;
        key?: string;
        accept_invalid?: boolean;
    };
}
export declare const Why: {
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
export interface Heard {
    opened(): void;
    received(bytes: Uint8Array): void;
    broken(why: number, text: string): void;
}
export interface Connection {
    write(bytes: Uint8Array): void;
    close(): void;
}
export type Dial = (where: Where, heard: Heard) => Connection;
export interface Told {
    kind: number;
    of: number;
    number: number;
    detail: number;
    said: unknown;
}
export interface Users {
    tell(told: Told[]): void;
    takenOver(): void;
    ended(text: string): void;
}
export declare class Runner {
    readonly instance: Instance;
    readonly control: Control;
    readonly thread: number;
    readonly dial: Dial;
    readonly users: Users;
    writes: number;
    constructor(instance: Instance, control: Control, thread: number, dial: Dial, users: Users);
    look<T>(call: (calls: Exports, now: number) => T, otherwise: T): T;
    run(call: (calls: Exports, now: number) => void, turn?: boolean, takes?: boolean): void;
    drop(): void;
}
