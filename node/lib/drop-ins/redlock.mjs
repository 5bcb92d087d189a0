// The same classes as for CommonJS. Node takes all its exports for the default, and bundlers take `exports.default`.
import { ExecutionError, Lock, Redlock, ResourceLockedError } from "./redlock.js";

export { ExecutionError, Lock, Redlock, ResourceLockedError };
export default Object.getPrototypeOf(Redlock);
