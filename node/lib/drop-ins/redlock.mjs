// The same classes as for CommonJS. Its default has a name, since Node and bundlers disagree on what the default of CommonJS is.
export { ExecutionError, Lock, Redlock, Redlock5, Redlock5 as default, ResourceLockedError } from "./redlock.js";
