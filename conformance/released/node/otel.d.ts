import { type MeterProvider, type TracerProvider } from "@opentelemetry/api";
export interface FencelockInstrumentationConfig {
    enabled?: boolean;
    meterProvider?: MeterProvider | undefined;
    tracerProvider?: TracerProvider | undefined;
}
export declare class FencelockInstrumentation {
    readonly instrumentationName: string;
    readonly instrumentationVersion: string;
    constructor(config?: FencelockInstrumentationConfig);
    enable(): void;
    disable(): void;
    getConfig(): FencelockInstrumentationConfig;
    setConfig(config: FencelockInstrumentationConfig): void;
    setMeterProvider(meterProvider: MeterProvider): void;
    setTracerProvider(tracerProvider: TracerProvider): void;
}
