/** Completes a config that another version of Patina has validated, and that may lack this version's keys. */
import { z } from "zod";
import { isObject } from "#model/settings/setting-values.ts";
import { agentConfigFile, configFile, type PatinaConfig } from "./config.ts";
import type { Mode } from "./host-role.ts";

/**
 * Adds the default of every missing key, and changes no value that is present. A key whose default has changed
 * gets its earlier one, so that a process restart before `patina upgrade` does not cut off a TCP service.
 */
export function withMissingDefaults(config: PatinaConfig, mode: Mode): PatinaConfig {
  const earlier = {
    ...config,
    local_services: { ...LOCAL_SERVICES_OF_0_8, ...config.local_services },
    sites: { ...SITES_OF_0_8, ...config.sites },
  };
  return complete(mode === "agent" ? agentConfigFile : configFile, earlier) as PatinaConfig;
}

function complete(schema: z.core.$ZodType, value: unknown): unknown {
  if (value === undefined) return z.safeParse(schema, value).data;
  if (schema instanceof z.ZodPipe) return complete(schema.in, complete(schema.out, value));
  const { innerType } = schema._zod.def as { innerType?: z.core.$ZodType };
  if (innerType !== undefined) return complete(innerType, value);
  if (!(schema instanceof z.ZodObject) || !isObject(value)) return value;
  const fields = Object.entries<z.core.$ZodType>(schema.shape);
  const entries = fields.map(([key, field]) => [key, complete(field, value[key])] as const);
  return { ...value, ...Object.fromEntries(entries.filter(([, one]) => one !== undefined)) };
}

const LOCAL_SERVICES_OF_0_8 = {
  tcp_connect_as: "local",
  token_containers: "all",
  token_ports: "all",
};
const SITES_OF_0_8 = { limit_profile: "standard" };
