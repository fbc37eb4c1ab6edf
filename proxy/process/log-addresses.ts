/** Logs the addresses that the supervisor does not know, for the program that has started Patina. */
import { LogLevelCell } from "#base/logger.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { metricsAddressOf } from "../config/host-role.ts";
import { type EffectiveConfig, effectiveConfigFile } from "./effective-config.ts";
import { createThreadLog } from "./threads/thread-log.ts";

/** Ignores `log.level`, as the supervisor does, because the library waits for this line. */
export function logAddresses(
  { config, stateFolder }: EffectiveConfig,
  gossip: string,
  metricsPort?: number,
): void {
  const { host } = splitHostPort(metricsAddressOf(config));
  const log = createThreadLog(new LogLevelCell("info"), "main");
  log.info?.("addresses", "the replica is up, and the fields list the addresses in use", {
    gossip,
    metrics: metricsPort === undefined ? null : { host, port: metricsPort },
    isApiTls: config.api.tls !== undefined,
    effectiveConfig: effectiveConfigFile(stateFolder),
  });
}
