import { type MessagePort } from "node:worker_threads";
import type { Guard } from "./platform.js";
import type { ModuleEvent } from "./runner.js";
import type { Session, SharedClient } from "./session.js";
export type GuardCommand = {
    readonly kind: "guard";
    readonly id: number;
    readonly client: SharedClient;
    readonly at: number;
} | {
    readonly kind: "yield";
    readonly id: number;
} | {
    readonly kind: "forget";
    readonly id: number;
} | {
    readonly kind: "close";
    readonly ids: number[];
};
export interface GuardReport {
    readonly id: number;
    readonly events: ModuleEvent[];
    readonly trap?: string;
}
export interface GuardWorkerData {
    readonly port: MessagePort;
    readonly closedFlag: Int32Array;
    readonly bytes: Uint8Array;
    readonly programClockOffset: number;
}
export declare class ThreadGuard implements Guard {
    prepare(): void;
    scheduleCheck(session: Session, at: number): void;
    handleTakeover(session: Session): void;
    forget(session: Session): void;
    closeAtExit(sessions: readonly Session[]): void;
}
