import type { Dial, TlsSettings } from "./runner.js";
import type { Session } from "./session.js";
export interface Guard {
    prepare(): void;
    scheduleCheck(session: Session, at: number): void;
    handleTakeover(session: Session): void;
    forget(session: Session): void;
    closeAtExit(sessions: readonly Session[]): void;
}
export interface Environment {
    variable(name: string): string | undefined;
    readonly facts: readonly (() => string | undefined)[];
    stat(path: string): {
        isFile: boolean;
        isOpenToOthers: boolean;
        size: number;
    } | undefined;
}
export interface Platform {
    readonly dial: Dial;
    checkTls?(tls: TlsSettings): void;
    onCrash?(call: () => void): void;
    readonly nativeAdvice: string;
    load(): Uint8Array | WebAssembly.Module;
    read(path: string): Uint8Array;
    readonly environment: Environment | undefined;
    clock(): number;
    runDetached<T>(run: () => T): T;
    readonly guard: Guard | undefined;
}
export declare function platform(): Platform;
export declare function setPlatform(platform: Platform): void;
