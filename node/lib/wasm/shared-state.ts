/**
 * The state of a client that the program's thread shares with the standby thread. One thread calls the module at a time, and one
 * thread owns the client's connections: the program's, or the standby while the program's thread is blocked.
 */

// Indexes of the 32-bit cells in the shared buffer.
const OWNER = 0;
const TRAPPED = 1;
/** A 64-bit float, which takes two cells. */
const CHECK_AT = 2;
const CONNECTION_COUNT = 4;
const CONNECTIONS = 5;
/** The most connections that are recorded. No real cluster has this many servers. */
const MAX_CONNECTIONS = 4096;
const CELL_COUNT = CONNECTIONS + MAX_CONNECTIONS;

// States of the mutex.
const UNLOCKED = 0;
const LOCKED = 1;
const CONTENDED = 2;

// IDs of the two threads.
export const PROGRAM = 0;
export const STANDBY = 1;

/** Lets one thread at a time call an instance, which may have several clients. Not reentrant. */
export class Mutex {
    /** @param cell The mutex's state, in memory that both threads see. */
    constructor(readonly cell: Int32Array) {}

    static make(isShared: boolean): Mutex {
        const size = Int32Array.BYTES_PER_ELEMENT;
        return new Mutex(new Int32Array(isShared ? new SharedArrayBuffer(size) : new ArrayBuffer(size)));
    }

    /** Blocks until no other thread is calling the instance, which usually takes microseconds. */
    enter(): void {
        if (Atomics.compareExchange(this.cell, 0, UNLOCKED, LOCKED) !== UNLOCKED) {
            while (Atomics.exchange(this.cell, 0, CONTENDED) !== UNLOCKED) {
                Atomics.wait(this.cell, 0, CONTENDED);
            }
        }
    }

    leave(): void {
        if (Atomics.exchange(this.cell, 0, UNLOCKED) === CONTENDED) {
            Atomics.notify(this.cell, 0, 1);
        }
    }
}

/** Typed access to the shared state of one client. */
export class SharedState {
    readonly #cells: Int32Array;
    readonly #checkAt: Float64Array;

    /** @param shared The buffer that both threads see; `undefined` in runtimes without threads. */
    constructor(shared?: SharedArrayBuffer) {
        this.#cells = shared === undefined ? new Int32Array(CELL_COUNT) : new Int32Array(shared);
        this.#checkAt = new Float64Array(this.#cells.buffer, CHECK_AT * Int32Array.BYTES_PER_ELEMENT, 1);
    }

    /** Allocates the buffer for a state that two threads share. */
    static allocate(): SharedArrayBuffer {
        return new SharedArrayBuffer(CELL_COUNT * Int32Array.BYTES_PER_ELEMENT);
    }

    // Hold the instance's mutex while using the members below.

    /** The thread that owns the client's connections and timer: `PROGRAM` or `STANDBY`. */
    get owner(): number {
        return this.#cells[OWNER] as number;
    }

    set owner(thread: number) {
        this.#cells[OWNER] = thread;
    }

    /** Whether the module has trapped, which ends the client. */
    get hasTrapped(): boolean {
        return this.#cells[TRAPPED] !== 0;
    }

    markTrapped(): void {
        this.#cells[TRAPPED] = 1;
    }

    /** The time by which the standby thread looks at the client next; infinite if it does not. */
    get checkAt(): number {
        return this.#checkAt[0] as number;
    }

    set checkAt(time: number) {
        this.#checkAt[0] = time;
    }

    /** Records a connection that is open or being opened, so that the other thread can report it as broken on a takeover. */
    addConnection(connection: number): void {
        const count = this.#cells[CONNECTION_COUNT] as number;
        if (count < MAX_CONNECTIONS) {
            this.#cells[CONNECTIONS + count] = connection;
            this.#cells[CONNECTION_COUNT] = count + 1;
        }
    }

    removeConnection(connection: number): void {
        const connections = this.connections;
        const at = connections.indexOf(connection);
        if (at !== -1) {
            this.#cells[CONNECTIONS + at] = connections[connections.length - 1] as number;
            this.#cells[CONNECTION_COUNT] = connections.length - 1;
        }
    }

    /** The IDs of the owning thread's connections. */
    get connections(): Int32Array {
        return this.#cells.subarray(CONNECTIONS, CONNECTIONS + (this.#cells[CONNECTION_COUNT] as number));
    }
}
