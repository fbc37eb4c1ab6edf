/** Loads the config's schema on first use, for the synchronous code that usually does not need it. */
import { createRequire } from "node:module";

export function configSchemas(): typeof import("./schema-users.ts") {
  return createRequire(import.meta.url)("./schema-users.ts") as ReturnType<typeof configSchemas>;
}
