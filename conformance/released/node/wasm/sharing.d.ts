export interface Shareable {
    readonly first: Uint8Array;
    readonly other: Uint8Array;
    readonly pages: {
        initial: number;
        maximum: number;
        shared: true;
    };
}
export declare function shareable(bytes: Uint8Array): Shareable;
