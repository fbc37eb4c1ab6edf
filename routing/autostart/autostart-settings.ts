/** The app settings that decide when machines are started and stopped. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { duration, flag, wholeNumber } from "#model/settings/setting-values.ts";
import { type SettingsOf, SettingsSchema } from "#model/settings/settings-schema.ts";

export const AUTOSTART_SETTINGS = {
  auto_start_machines: defineSetting(flag, { writers: [], label: "owned", syntax: null }),
  // A stopped machine that nothing starts again would take the app offline.
  auto_stop_after_ms: defineSetting(
    { ...duration(1_000), requires: "auto_start_machines" },
    { writers: [], label: "owned", syntax: null },
  ),
  min_machines_running: defineSetting(wholeNumber, { writers: [], label: "owned", syntax: null }),
};

export type AutostartSettings = SettingsOf<typeof AUTOSTART_SETTINGS>;

/** Returns the valid autostart settings in the column `apps.settings`. */
export function readAutostartSettings(column: string): AutostartSettings {
  return SCHEMA.readColumn(column).settings;
}

const SCHEMA = new SettingsSchema(AUTOSTART_SETTINGS);
