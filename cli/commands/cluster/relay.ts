/** `patina relay check`: tests this edge's connections to the relays of all hosts. */
import { PatinaError } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { joinVia, placeText, type ServiceTarget } from "#model/rows/service-via.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { usageError } from "../../errors.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { HOST_FAILURES, SERVICE_FAILURES } from "#proxy/relay/failures.ts";
import { probeHost } from "#proxy/relay/outbound/hub-client.ts";
import { RelayPeers } from "#proxy/relay/relay-peers.ts";
import { probeRelay } from "#proxy/relay/edge/relay-probe.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { blockedNamesOf } from "#proxy/removals/removal.ts";
import { parseServicePlace } from "#routing/table/service-place.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import type { Place } from "#routing/types.ts";
import { stateFolderOf } from "../../config/config-file.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import { listObjects, type ObjectOptions } from "../client/objects-client.ts";
import { apiTarget, configOf } from "../client/targets.ts";

type Host = Readonly<Record<"id" | "kind" | "address", string>>;

export async function check(options: ObjectOptions): Promise<void> {
  const config = configOf(options);
  if (config.renewal === undefined)
    throw usageError("the relay needs a cluster from patina init and patina join");
  const results = await testRelays(config, options);
  const rows = results.map(({ host, address, error }) =>
    [host, address, error === null ? "ready" : (FAILURES[error]?.[0] ?? error)].map((text) =>
      visibleText(text),
    ),
  );
  if (options.json === true) printJson(results);
  else if (rows.length === 0) remark("the cluster has no other host");
  else print(alignColumns([["HOST", "ADDRESS", "RELAY"], ...rows]));
  const remedies = new Set(results.flatMap(({ error }) => FAILURES[error ?? ""]?.[1] ?? []));
  if (remedies.size > 0)
    throw new PatinaError(
      "RELAY_NOT_READY",
      `this edge cannot use every relay. ${[...remedies].join(". ")}`,
    );
}

/** Returns each other host's name, its relay's address, and the code of the failure or null. */
async function testRelays(config: PatinaConfig, options: ObjectOptions) {
  const isRemovedByName = blockedNamesOf(new RemovalStore(stateFolderOf(config)).all);
  const hosts = (await listObjects<Host>(apiTarget(options), "nodes")).filter(
    ({ id }) => id !== config.replica.node && isRemovedByName.get(id) !== true,
  );
  const log = createLogger({ level: "warn", nowMs: Date.now, write: (line) => remark(line) });
  const peers = new RelayPeers(config, stateFolderOf(config), log);
  const test = async (host: Host) => {
    if (isOutboundOnly({ ip: host.address })) {
      const isAlive = (await probeHost(stateFolderOf(config), host.id)) !== null;
      return {
        host: host.id,
        address: "outbound-only",
        error: isAlive ? null : "RELAY_NO_SESSION",
      };
    }
    const relay = await relayOf(host, config.relay.port, options);
    const route = relay && { peers, name: host.id, relay };
    const error = route ? await probeRelay(route) : "RELAY_UNREACHABLE";
    return { host: host.id, address: relay ? placeText(relay) : host.address, error };
  };
  const results = [];
  while (hosts.length > 0)
    results.push(...(await Promise.all(hosts.splice(0, PARALLEL).map(test))));
  peers.close();
  return results;
}

/** A restricted host's row has no port, so it is taken from the host's services, or else from this config. */
async function relayOf(
  { id, kind, address }: Host,
  port: number,
  options: ObjectOptions,
): Promise<Place | null> {
  if (kind !== "restricted") return parseAddress(address);
  const machines = await listObjects<{ services: ServiceTarget[] }>(
    apiTarget(options),
    "machines",
    { node: id },
  );
  const [published] = machines
    .flatMap(({ services }) => services)
    .flatMap((service) => parseServicePlace(joinVia(service))?.via?.relay ?? []);
  return published ?? parseAddress(placeText({ host: address, port }));
}

const FAILURES = { ...HOST_FAILURES, ...SERVICE_FAILURES };
const PARALLEL = 64;
