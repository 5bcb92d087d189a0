import * as native from "./index.js";
export { native };
