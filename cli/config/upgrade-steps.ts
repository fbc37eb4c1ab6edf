/**
 * Finds the defaults that change for a host whose last process was of 0.8 or earlier. Such a process wrote an
 * effective config that lacks the keys which this version always fills in.
 */
import { existsSync } from "node:fs";
import { errorText, PatinaError } from "#base/errors.ts";
import { firstItems } from "#model/conditions/conditions.ts";
import {
  type EffectiveConfig,
  effectiveConfigFile,
  readEffectiveConfig,
} from "#proxy/process/effective-config.ts";
import { findChangedTcpSources } from "./changed-tcp-sources.ts";
import type { LoadedConfig } from "./config-file.ts";

/** The parts of the effective config that the host last ran with. */
type LastRun = Pick<EffectiveConfig, "config" | "mode">;

/** Throws `UPGRADE_REFUSED` if a new default would cut off a client, and the config does not decide. */
export function requireUpgradeDecisions(last: LastRun, loaded: LoadedConfig): void {
  const decisions = upgradeDecisions(last, loaded);
  if (decisions.length === 0) return;
  const intro = `not upgraded, because a new default could cut off clients; edit ${loaded.file} and try again:`;
  throw new PatinaError("UPGRADE_REFUSED", [intro, ...decisions].join("\n"));
}

/** Returns the lines of `patina check` about the upgrade steps that apply to a running or stopped host. */
export function upgradeSteps(loaded: LoadedConfig, stateFolder: string): string[] {
  const file = effectiveConfigFile(stateFolder);
  if (!existsSync(file)) return [];
  try {
    const last = readEffectiveConfig(file);
    return [
      ...upgradeDecisions(last, loaded).map((line) => `upgrade step, required: ${line}`),
      ...upgradeNotices(last, loaded).map((line) => `upgrade step: ${line}`),
    ];
  } catch (error) {
    // The other findings of the check are most useful when a file is damaged.
    return [`warning: cannot find the upgrade steps for this host: ${errorText(error)}`];
  }
}

/** Returns a line for each key that the operator must set, to either value, before an upgrade. */
function upgradeDecisions(last: LastRun, loaded: LoadedConfig): string[] {
  return [apiDecision(last, loaded), tcpDecision(last, loaded)].filter((line) => line !== null);
}

/** Returns a line for each other new default that affects the host. */
function upgradeNotices({ config: last }: LastRun, loaded: LoadedConfig): string[] {
  const hasTokens = existsSync(`${last.db.path}.tokens`);
  const changed = (key: "token_ports" | "token_containers"): boolean =>
    hasTokens && last.local_services?.[key] === undefined && !loaded.isSet(`local_services.${key}`);
  const hasOldProfile =
    last.sources?.files !== undefined &&
    last.sites?.limit_profile === undefined &&
    !loaded.isSet("sites.limit_profile");
  return [
    changed("token_ports") &&
      "local_services.token_ports: app tokens can publish only the ports of this host that their" +
        ' --loopback-port grants. Recreate the tokens that need others, or set the key to "all"',
    changed("token_containers") &&
      "local_services.token_containers: app tokens can publish only the containers that a label assigns" +
        ' to their app. Label the containers, or set the key to "all"',
    hasOldProfile &&
      "sites.limit_profile: sites get no limit on uploads, and ten minutes for slow responses, unless" +
        ' [proxy] sets those limits. To keep the old limits, set the key to "standard"',
  ].filter((line) => line !== false);
}

function apiDecision(last: LastRun, { config }: LoadedConfig): string | null {
  const { required, "bearer-token": token } = config.api.authz ?? {};
  if (last.config.api.authz !== undefined || (required ?? token) !== undefined) return null;
  return (
    "api.authz.required: this host's API has no token. Set the key to true, and give the API's clients" +
    " the token that `patina tokens admin` prints after the upgrade; patina commands find it themselves." +
    " Or set it to false, which leaves the API open to everyone who can connect"
  );
}

function tcpDecision({ config: last, mode }: LastRun, loaded: LoadedConfig): string | null {
  if (last.local_services?.tcp_connect_as !== undefined) return null;
  const isKeySet = loaded.isSet("local_services.tcp_connect_as");
  const services = findChangedTcpSources({ config: loaded.config, mode, isKeySet });
  if (services.length === 0) return null;
  return (
    `local_services.tcp_connect_as: connections to these TCP services come from 127.0.0.1: ${firstItems(services)}.` +
    ' Set the key to "remote" once they accept logins from 127.64.0.1. Or set it to "local", which' +
    " lets their visitors pass as local users"
  );
}
