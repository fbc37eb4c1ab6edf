/** Starts the relay's tasks on the replica's thread. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import { Repeats } from "#base/repeats.ts";
import { serialTask } from "#base/serial-task.ts";
import { assertRelayCertificate } from "../../../relay/relay-peers.ts";
import {
  type EdgeList,
  EDGES_LISTED,
  RELAY_LISTENING,
  SERVICES_WANTED,
} from "../../../relay/topics.ts";
import { ThreadBus } from "../../../threads/thread-bus.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { ControlContext } from "../../service.ts";
import { EXPIRY_SERVICE } from "../expiry/service.ts";
import { UPLINK_SERVICE } from "../uplink/agent/service.ts";
import { followServices } from "./service-feed.ts";
import { watchAddressOwners } from "./address-bindings.ts";

export async function startRelay(context: ControlContext, publisher: Publisher): Promise<void> {
  const { config, resources, log } = context;
  assertRelayCertificate(config);
  const bus = resources.use(new ThreadBus(config));
  const { signal } = resources.adopt(new AbortController(), (one) => one.abort());
  const failures = new Repeats();
  const onError = (error: unknown): void => {
    const times = signal.aborted ? 0 : failures.count(performance.now());
    const text = `cannot update the relay's services, and will retry: ${errorText(error)}`;
    if (times > 0) log.warn?.("relay-not-updated", text, { times });
  };
  if (config.relay.mode !== "off") {
    const parts = { publisher, bus, signal, onError };
    await followServices(context, parts);
    await watchAddressOwners(context, parts);
  }
  if (config.uplink?.outbound_only === true) followEdges(context, bus, signal);
  const awaitRelay = bus.caller(RELAY_LISTENING, LISTEN_MS);
  const applyUntilDone = async (): Promise<void> => {
    while (!signal.aborted) {
      try {
        if (config.relay.mode === "on") await awaitRelay(null);
        return await applyMode(context, publisher);
      } catch (error) {
        if (error instanceof PatinaError && error.code === "STORE_COPY") return;
        // The relay is still starting, or reports by itself why it cannot listen.
        if (error instanceof PatinaError && error.code === "EDGE_SILENT") continue;
        onError(error);
        await sleep(RETRY_MS, undefined, { ref: false });
      }
    }
  };
  const apply = serialTask(applyUntilDone);
  void apply();
  // Another copy of this host has pointed the services at its own relay.
  context.find(EXPIRY_SERVICE)?.hosts.onCopyGone(() => void apply());
}

/** Sends the relay of an outbound-only host the edges to dial. */
function followEdges({ find }: ControlContext, bus: ThreadBus, signal: AbortSignal): void {
  const uplink = find(UPLINK_SERVICE);
  let list: EdgeList | undefined;
  const send = (): void => {
    if (list !== undefined && !signal.aborted) bus.publish(EDGES_LISTED, list);
  };
  bus.subscribe(SERVICES_WANTED, send);
  uplink?.watchRelays((edges) => {
    list = { edges, instance: uplink.instance };
    send();
  });
}

/**
 * Rewrites the addresses of this host's machines for the current mode and endpoint. It trusts rows that
 * have no record only once, after the operator has enabled the relay or changed its networks.
 */
async function applyMode(
  { config, replica, synced }: ControlContext,
  publisher: Publisher,
): Promise<void> {
  const { nodeId } = publisher;
  const { mode, local_networks: networks } = config.relay;
  const local = mode === "off" ? [] : [JSON.stringify(networks)];
  const adopts =
    mode !== "off" && publisher.origins.get(objectKey("nodes", nodeId))?.local?.[0] !== local[0];
  const marker = { kind: "nodes", id: nodeId, claim: null, names: [] } as const;
  if (adopts) {
    // The marker makes a later start with the mode "off" undo even an incomplete switch.
    await publisher.saveOrigin({ ...marker, local: [""] });
    await synced;
  }
  const rows = await replica.store.select("SELECT id FROM patina_machines WHERE node_id = ?", [
    nodeId,
  ]);
  for (const [id] of rows) await publisher.addresses.markAgain(String(id), { adopts });
  await publisher.saveOrigin({ ...marker, local });
}

/** A pending call keeps this thread from exiting, so it is short and is repeated. */
const LISTEN_MS = 500;
const RETRY_MS = 1_000;
