import type * as Native from "../native.js";
import type { Port } from "./port.js";
import { Session } from "./session.js";
export declare class Client implements Native.Client {
    readonly port: Port;
    readonly createSession: () => Session | Native.Failure;
    private constructor();
    static describe(port: Port, url: string, parts: Native.ConnectParts): Client | Native.Failure;
    get session(): Session;
    get server(): string;
    get prefix(): string;
    get expirySupport(): Native.Client["expirySupport"];
    beginConnect(): number;
    beginInspect(name: string): number;
    beginAwaitChange(name: string, known?: string | null): number;
    beginForceRelease(name: string): number;
    beginTokenAction(name: string, token: Uint8Array, action: number, time: number, outage?: number | null): number;
    beginClose(grace: number): number;
}
