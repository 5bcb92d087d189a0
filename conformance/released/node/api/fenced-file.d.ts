import { Lease } from "./lease.js";
type Bytes = typeof globalThis extends {
    Buffer: {
        alloc(size: number): infer NodeBuffer;
    };
} ? NodeBuffer : Uint8Array;
export declare class FencedFile {
    readonly path: string;
    private constructor();
    static open(path: string, holder: Lease | {
        fence: number;
    }): Promise<FencedFile>;
    read(): Promise<Bytes | null>;
    replace(content: string | Uint8Array): Promise<void>;
}
export {};
