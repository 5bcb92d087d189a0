export declare const PROGRAM = 0;
export declare const GUARD = 1;
export declare class Control {
    constructor(shared?: SharedArrayBuffer);
    static memory(): SharedArrayBuffer;
    enter(): void;
    leave(): void;
    get runs(): number;
    set runs(thread: number);
    get ended(): boolean;
    end(): void;
    get guarded(): boolean;
    set guarded(guarded: boolean);
    get wakeAt(): number;
    set wakeAt(time: number);
    opened(connection: number): void;
    closed(connection: number): void;
    get open(): Int32Array;
}
