import type { Dial } from "./runner.js";
import type { Session } from "./session.js";
export interface Guard {
    prepare(): void;
    expect(session: Session, ttl: number): void;
    takenOver(session: Session): void;
    forget(session: Session): void;
    end(sessions: readonly Session[]): void;
}
export interface Platform {
    readonly dial: Dial;
    load(): Uint8Array | WebAssembly.Module;
    read(path: string): Uint8Array;
    clock(): number;
    apart<T>(run: () => T): T;
    readonly guard: Guard | undefined;
}
export declare function platform(): Platform;
export declare function usePlatform(platform: Platform): void;
