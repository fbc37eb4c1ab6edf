/**
 * Suspends ordinary sync while a new replica fetches a snapshot, a copy of a peer's database.
 *
 * Each sync handshake shows whether its sender offers a snapshot. A replica therefore never waits for one
 * in a small cluster, and never requests one from Corrosion or an older Patina. Handshakes continue during
 * the transfer, because they find more sources and detect an old copy of a database.
 */
import { evictOldest } from "#base/bounded-map.ts";
import type { ActorId } from "../../types.ts";
import type { CollectionStamp } from "../collection/messages.ts";
import type { SessionEnd } from "./client-types.ts";

export class SnapshotGate {
  /** The members whose last handshake has offered a snapshot, least recent first. */
  readonly sources = new Set<ActorId>();
  /** Whether this replica can send a snapshot. */
  isOffered = false;
  /** An `eligible` replica starts `fetching` at the first offer. The driver sets the other phases. */
  phase: "eligible" | "fetching" | "off" = "off";

  /** The fields that this replica adds to its handshakes. */
  get stamp(): Pick<CollectionStamp, "snapshot"> {
    if (this.phase === "fetching") return { snapshot: "awaited" };
    return this.isOffered && this.phase === "off" ? { snapshot: "offered" } : {};
  }

  /** Handles a server's handshake. Returns the reason to end the session, or null to sync as usual. */
  inspect(
    server: ActorId,
    stamp: CollectionStamp | undefined,
    hasCaughtUp: boolean,
  ): SessionEnd | null {
    if (hasCaughtUp) this.phase = "off";
    if (this.phase === "off") return null;
    this.sources.delete(server);
    if (stamp?.snapshot === "offered") {
      this.phase = "fetching";
      this.sources.add(server);
      evictOldest(this.sources, SOURCES_MAX);
    }
    // The cluster has a snapshot if the server is waiting for one.
    return stamp?.snapshot === "awaited" || this.phase === "fetching" ? "snapshot" : null;
  }
}

const SOURCES_MAX = 64;
