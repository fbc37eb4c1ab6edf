/** Prefers, requires or excludes regions for an app. It runs on every edge and for every route. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { plainName } from "#model/settings/foreign-syntax.ts";
import { list } from "#model/settings/setting-values.ts";
import { isMarker } from "#model/settings/protected-settings.ts";
import { steeringOfSettings } from "#routing/pick/region-lists.ts";
import { NO_STEERING } from "#routing/pick/steering.ts";
import { CONTINUE, defineFilter } from "../../exchange/filter.ts";

const regions = list("regions", (name) => name.toLowerCase());
/** The stored form of this setting also holds the markers of access rules, which apps must not forge. */
const requiredRegions = list("regions", (name) =>
  isMarker(name.toLowerCase()) ? "" : name.toLowerCase(),
);

export const regionRules = defineFilter({
  name: "region rules",
  filtersTcp: true,
  settings: {
    preferred_regions: defineSetting(regions, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: plainName,
    }),
    required_regions: defineSetting(requiredRegions, {
      writers: ["token", "namespace"],
      label: "persistent",
      syntax: plainName,
    }),
    excluded_regions: defineSetting(regions, {
      writers: ["token", "namespace"],
      label: "persistent",
      syntax: plainName,
    }),
  },
  onInvalid: "ignore",
  compile(settings) {
    const steering = steeringOfSettings(settings);
    if (steering === NO_STEERING) return null;
    return {
      onRequest(request) {
        const { version, excludedVersions, tagVersions } = request.steering;
        request.steering =
          request.steering === NO_STEERING
            ? steering
            : { ...steering, version, excludedVersions, tagVersions };
        return CONTINUE;
      },
    };
  },
});
