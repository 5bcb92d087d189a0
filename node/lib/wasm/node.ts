/** The entry point of the WebAssembly host for Node, Bun and Deno. */

import { onDenoCrash } from "./deno.js";
import { MODULE_BASE64 } from "./embedded.js";
import * as native from "./index.js";
import { setPlatform } from "./platform.js";
import { ThreadStandby } from "./standby.js";
import { system } from "./system.js";

setPlatform({
    ...system,
    load: () => Buffer.from(MODULE_BASE64, "base64"),
    onCrash: onDenoCrash,
    standby: new ThreadStandby(),
});

export { native };
