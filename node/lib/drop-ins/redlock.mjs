// Re-exports the CommonJS classes. The default is taken by name, as Node and bundlers disagree on the default export of CommonJS.
export { ExecutionError, Lock, Redlock, Redlock5, Redlock5 as default, ResourceLockedError } from "./redlock.js";
