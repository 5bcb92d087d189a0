export interface Shareable {
    readonly programBytes: Uint8Array;
    readonly guardBytes: Uint8Array;
    readonly pages: {
        initial: number;
        maximum: number;
        shared: true;
    };
}
export declare function toShareable(bytes: Uint8Array): Shareable;
