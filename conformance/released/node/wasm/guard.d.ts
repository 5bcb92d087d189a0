import { type MessagePort } from "node:worker_threads";
import type { Guard } from "./platform.js";
import type { Told } from "./runner.js";
import type { Session, Shared } from "./session.js";
export type Order = {
    readonly kind: "guard";
    readonly id: number;
    readonly client: Shared;
    readonly ttl: number;
} | {
    readonly kind: "rest";
    readonly id: number;
} | {
    readonly kind: "forget";
    readonly id: number;
} | {
    readonly kind: "end";
    readonly ids: number[];
};
export interface Report {
    readonly id: number;
    readonly told: Told[];
    readonly bug?: string;
}
export interface Beginning {
    readonly port: MessagePort;
    readonly ended: Int32Array;
    readonly bytes: Uint8Array;
    readonly clock: number;
}
export declare class ThreadGuard implements Guard {
    prepare(): void;
    expect(session: Session, ttl: number): void;
    takenOver(session: Session): void;
    forget(session: Session): void;
    end(sessions: readonly Session[]): void;
}
