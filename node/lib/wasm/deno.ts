/** Notices the end of a Deno process by an uncaught error, for which Deno emits no `exit` event. */

/**
 * Calls a function just before an unhandled rejection ends this thread, which includes an error at the top level. Does nothing in
 * other runtimes.
 */
export function onDenoCrash(call: () => void): void {
    if (process.versions.deno === undefined) {
        return;
    }
    process.on("uncaughtExceptionMonitor", (_, origin) => {
        // Deno reports an exception from a callback before the listeners of its `error` event run, which may still handle it.
        const isFinal = origin === "unhandledRejection";
        const isHandled =
            process.listenerCount("uncaughtException") > 0 || process.hasUncaughtExceptionCaptureCallback?.();
        if (isFinal && !isHandled) {
            call();
        }
    });
}
