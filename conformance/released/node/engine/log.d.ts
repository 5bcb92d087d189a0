export type LogLevel = "error" | "warn" | "info" | "debug" | "trace";
export interface LogRecord {
    level: LogLevel;
    message: string;
    fields: Record<string, string>;
    fence?: number;
    heldMs?: number;
    waitedMs?: number;
}
export declare function setLog(listen: ((record: LogRecord) => void) | undefined, level?: LogLevel): void;
