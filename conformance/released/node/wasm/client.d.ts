import type * as Native from "../native.js";
import type { Port } from "./port.js";
import { Session } from "./session.js";
export declare class Client implements Native.Client {
    readonly port: Port;
    readonly make: () => Session | Native.Failure;
    private constructor();
    static describe(port: Port, url: string, parts: Native.ConnectParts): Client | Native.Failure;
    get session(): Session;
    get server(): string;
    get prefix(): string;
    beginConnect(): number;
    beginInspect(name: string): number;
    beginForceRelease(name: string): number;
    beginByToken(name: string, token: string, ttl?: number | null): number;
    beginClose(grace: number): number;
}
