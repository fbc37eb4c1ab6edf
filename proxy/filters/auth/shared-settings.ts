/** Defines the settings that both basic auth and forward auth read. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { matchedPath, network, unchecked } from "#model/settings/foreign-syntax.ts";
import { passwordLines } from "#model/settings/password-lines.ts";
import { protectedPaths } from "./protected-paths.ts";
import { publicPaths } from "./public-paths.ts";
import { skippedNetworks } from "./skipped-networks.ts";

export const SHARED_AUTH_SETTINGS = {
  basic_auth: defineSetting(passwordLines, {
    writers: ["namespace"],
    label: "owned",
    syntax: unchecked,
  }),
  auth_paths: defineSetting(protectedPaths, { writers: [], label: "owned", syntax: matchedPath }),
  auth_public_paths: defineSetting(publicPaths, {
    writers: ["namespace"],
    label: "owned",
    syntax: matchedPath,
  }),
  auth_skip_networks: defineSetting(skippedNetworks, {
    writers: ["namespace"],
    label: "owned",
    syntax: network,
  }),
};
