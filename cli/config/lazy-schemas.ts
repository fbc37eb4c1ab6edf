/** Loads the config's schema on first use, for the synchronous code that usually does not need it. */
import { createRequire } from "node:module";
import type * as SchemaUsers from "./schema-users.ts";

export function configSchemas(): typeof SchemaUsers {
  return createRequire(import.meta.url)("./schema-users.ts") as typeof SchemaUsers;
}
