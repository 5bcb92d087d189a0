export declare const PROGRAM = 0;
export declare const GUARD = 1;
export declare class Mutex {
    readonly cell: Int32Array;
    constructor(cell: Int32Array);
    static make(isShared: boolean): Mutex;
    enter(): void;
    leave(): void;
}
export declare class SharedState {
    constructor(shared?: SharedArrayBuffer);
    static allocate(): SharedArrayBuffer;
    get owner(): number;
    set owner(thread: number);
    get hasTrapped(): boolean;
    markTrapped(): void;
    get checkAt(): number;
    set checkAt(time: number);
    addConnection(connection: number): void;
    removeConnection(connection: number): void;
    get connections(): Int32Array;
}
