// Reports metrics to OpenTelemetry. The instrumentation also fits into the `instrumentations` of `NodeSDK`.

import { ConsoleMetricExporter, MeterProvider, PeriodicExportingMetricReader } from "@opentelemetry/sdk-metrics";
import { connect } from "fencelock";
import { FencelockInstrumentation } from "fencelock/otel";

const reader = new PeriodicExportingMetricReader({ exporter: new ConsoleMetricExporter() });
const meterProvider = new MeterProvider({ readers: [reader] });
new FencelockInstrumentation({ meterProvider });

const client = await connect();
await client.lock("invoice-17", { group: "invoices" }).using(({ waited }) => console.log(waited, "ms"));
await client.close();
await meterProvider.shutdown();
