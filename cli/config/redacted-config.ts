/**
 * Redacts secrets from a config before it is printed, because the output ends up in terminals,
 * tickets and logs. The field types in `replica/config-fields.ts` declare which values are secret.
 */
import { SECRET } from "#base/text/secrets.ts";
import { configFile } from "#proxy/config/config.ts";
import { redactorOf } from "#replica/config-fields.ts";
import { redactSettings } from "#proxy/filters/redacted-settings.ts";
import { isMisplaced, mapConfig, someField } from "./config-values.ts";
import { isTable } from "./tables.ts";

/**
 * Returns a copy of the config with secrets replaced by `[secret]`. The config does not have to be
 * valid.
 */
export function redactedConfig(config: unknown): unknown {
  return mapConfig({ schema: configFile, value: config, keys: [] }, (part) => {
    const { schema, value } = part;
    // An unknown key could contain a secret.
    if (schema === undefined) return { value: SECRET };
    if (part.keys.join(".") === "proxy.app_defaults" && isTable(value))
      return { value: redactSettings(value) };
    const show = redactorOf(schema);
    if (show !== null) return { value: typeof value === "string" ? show(value) : SECRET };
    // For example, a token may have been assigned to the table that should contain it.
    const hides = isMisplaced(part) && someField(schema, (field) => redactorOf(field) !== null);
    return hides ? { value: SECRET } : null;
  });
}
