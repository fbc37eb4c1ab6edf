/**
 * Detects a clone of a running host before it joins the cluster.
 *
 * A database that starts at another gossip address has either moved or been cloned. Two live replicas with
 * one actor ID would declare each other down and reuse each other's version numbers. The replica therefore
 * performs a sync handshake with its former address, which shows the actor that runs there.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import {
  decodeSyncMessage,
  encodeSyncMessage,
  encodeSyncStart,
} from "../core/wire/sync-messages.ts";
import { saveCopiedName } from "../store/copied-name.ts";
import { storeError } from "../store/errors.ts";
import { nameInFile } from "../store/schema/own-tables.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import type { ActorId, Address, Transport } from "../types.ts";

interface CloneProbeOptions {
  readonly core: ReplicaCore;
  readonly transport: Pick<Transport, "openBi" | "forget">;
  readonly store: Pick<
    StoreClient,
    "movedTables" | "select" | "requestNewIdentity" | "readOrigins" | "saveOrigin"
  >;
  readonly db: { readonly path: string };
  readonly log: Logger;
  /** The last local version that peers may have received from this database. */
  readonly sharedHead: number;
  readonly hasJoinedSince?: ((formerAddress: Address) => Promise<boolean>) | undefined;
}

/** Requests a new actor ID and throws `STORE_RENEWED` if the original still runs at the former address. */
export async function renewIfCloned(options: CloneProbeOptions): Promise<void> {
  const { core, store, log, sharedHead } = options;
  const former = await formerNode(options);
  if (former === null || !(await isRunningAt(former.address, options))) return;
  const { node, address } = former;
  const isCurrent = (await options.hasJoinedSince?.(address)) === true;
  log.error(
    "replica-cloned",
    `the host at ${address} has this replica's ID, so this database is a clone; the replica restarts` +
      ` with a new ID. ${isCurrent ? "This host has joined later, and keeps its name" : "This host must not keep the original's name"}`,
    { address, actorId: core.swim.self.id },
  );
  // The new ID comes last, because the clone is no longer detected once it has that ID.
  if (!isCurrent) {
    saveCopiedName(options.db.path, node);
    for (const origin of await store.readOrigins())
      await store.saveOrigin({ ...origin, claim: null, names: [] });
  }
  await store.requestNewIdentity(sharedHead);
  throw storeError("STORE_RENEWED", "the database is a clone; restarting with a new actor ID");
}

/** Returns the name and address that this actor has last published, or null unless the address differs. */
async function formerNode({
  core,
  store,
}: CloneProbeOptions): Promise<{ node: string; address: Address } | null> {
  const { id, addr } = core.swim.self;
  const table = nameInFile("nodes", store.movedTables);
  const sql = `SELECT id, address FROM ${table} WHERE actor_id = ? ORDER BY updated_at DESC LIMIT 1`;
  const [[node, address] = []] = await store.select(sql, [id]);
  if (typeof address !== "string" || address === "" || address === addr) return null;
  return { node: String(node), address };
}

/** Returns whether a replica with this one's actor ID responds at `address`. */
async function isRunningAt(address: Address, options: CloneProbeOptions): Promise<boolean> {
  const { core, transport, log } = options;
  const { promise, resolve } = Promise.withResolvers<ActorId | null>();
  const fail = (error: unknown): void => {
    const text = `no replica responded at this host's former address ${address}: ${errorText(error)}`;
    log.debug?.("former-address-unused", text);
    resolve(null);
  };
  const timer = setTimeout(() => fail("timed out"), TIMEOUT_MS);
  greet(address, options, { resolve, fail }).catch(fail);
  const actorId = await promise;
  clearTimeout(timer);
  transport.forget(address, "the former address has been checked");
  return actorId === core.swim.self.id;
}

async function greet(
  address: Address,
  { core, transport }: CloneProbeOptions,
  result: { resolve: (actorId: ActorId | null) => void; fail: (error: unknown) => void },
): Promise<void> {
  const stream = await transport.openBi(address);
  stream.onBroken(result.fail);
  stream.onFrame((frame) => {
    const message = frame === null ? null : decodeSyncMessage(frame);
    result.resolve(
      message?.ok && message.value.kind === "state" ? message.value.state.actorId : null,
    );
  });
  const { id: actorId, clusterId } = core.swim.self;
  const terms = { traceparent: null, tracestate: null, supportsCompression: false };
  // This stamp passes the server's check for support of collection, and causes nothing else.
  const collection = { epoch: 0, digest: 0n, mode: "new" } as const;
  await stream.send(encodeSyncStart({ actorId, clusterId, ...terms, collection }));
  await stream.send(encodeSyncMessage({ kind: "clock", ts: core.stamp(performance.now()) }));
  stream.finish();
}

/** Enough for three round trips between continents. A host that has moved joins this much later. */
const TIMEOUT_MS = 1_500;
