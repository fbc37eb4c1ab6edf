/**
 * A member's decisions about restricted hosts: whether a host may join or connect, and whether it may
 * publish a machine. The rows are followed only after a restricted host has connected to this member.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import type { ApprovalKey } from "#model/rows/approvals.ts";
import {
  identityColumn,
  isOutboundOnly,
  type CheckedMachine,
  type Grant,
  type GrantKey,
  type RestrictedIdentity,
} from "#model/rows/grants.ts";
import type { Replica } from "#replica/replica.ts";
import { readEdges } from "../../apps/objects/drain/machine-drains.ts";
import { edgeNames, EdgePoll } from "./edge-poll.ts";
import { readGrantRow, writeApprovalRow, writeGrantRow, type GrantReplica } from "./grant-rows.ts";
import { GrantView, MEMBERS } from "./grant-view.ts";

interface GrantsOptions {
  readonly replica: GrantReplica & Pick<Replica, "direct" | "pings" | "versions">;
  readonly synced: Promise<void>;
  readonly log: Logger;
  /** The name of this member, if it is an edge whose relay is off. */
  readonly edgeWithoutRelay?: string | undefined;
}

export class Grants {
  readonly replica: GrantsOptions["replica"];
  readonly #grantsPoll: EdgePoll;
  readonly #outboundPoll: EdgePoll;
  readonly #edgeWithoutRelay: string | undefined;
  readonly #log: Logger;
  readonly #view: GrantView;
  readonly #listeners = new Set<() => void>();
  #following: Promise<void> | null = null;
  #maintenance: PeriodicTask | undefined;
  #hasSynced = false;
  #isStopped = false;

  constructor({ replica, synced, log, edgeWithoutRelay }: GrantsOptions) {
    this.replica = replica;
    this.#log = log;
    this.#grantsPoll = new EdgePoll({
      direct: replica.direct,
      topic: "grants",
      isSupported: true,
      listEdges: () => readEdges(replica.store),
    });
    this.#edgeWithoutRelay = edgeWithoutRelay;
    this.#outboundPoll = new EdgePoll({
      direct: replica.direct,
      topic: "outbound-only",
      isSupported: edgeWithoutRelay === undefined,
      listEdges: async () =>
        (await replica.store.select(MEMBERS, [])).map(([id, , actorId]) => ({
          id: String(id),
          actorId: String(actorId),
        })),
    });
    const onChange = (): void => {
      for (const listener of this.#listeners) listener();
    };
    this.#view = new GrantView({ replica, onChange, log });
    void synced.then(() => (this.#hasSynced = true));
  }

  /**
   * Prepares for a restricted host's session, and publishes its identity for the edges. Returns the reason
   * for rejecting the host, or null. A known host is admitted even if an edge has turned off its relay,
   * so that one edge takes no machine out of service.
   */
  async admit(identity: RestrictedIdentity): Promise<string | null> {
    const key = { kind: "identity", name: identity.name } as const;
    const stored = await readGrantRow(this.replica, key);
    const column = identityColumn(identity);
    const obstacle = await (stored === column
      ? this.#nameObstacle(key.name)
      : this.obstacleTo(identity));
    if (obstacle !== null) return obstacle;
    await this.#follow();
    void this.#view.probeMemberAt(identity.ip);
    if (stored !== column) await writeGrantRow(this.replica, key, column);
    return null;
  }

  /** Returns why the cluster cannot accept a new restricted host, or null if it can. */
  async obstacleTo(host: Pick<RestrictedIdentity, "name" | "ip">): Promise<string | null> {
    const obstacle = await this.#nameObstacle(host.name);
    return obstacle ?? (isOutboundOnly(host) ? await this.#outboundObstacle() : null);
  }

  /** Returns why a host that `admit` has accepted may not publish a machine, or null if it may. */
  check(identity: RestrictedIdentity, machine: CheckedMachine): string | null {
    return this.#view.check(identity, machine);
  }

  /** Calls `listener` whenever the results of `check` may have changed. Returns its remover. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /**
   * Replaces a grant, or deletes it if `grant` is null. Returns the new version, or null if nothing
   * changed. Rejects with `GRANT_UNSYNCED` before the first sync, which could undo the write.
   */
  async write(key: GrantKey, grant: Grant | null): Promise<number | null> {
    if (!this.#hasSynced) throw new PatinaError("GRANT_UNSYNCED", UNSYNCED);
    const column = grant && JSON.stringify({ apps: grant.apps, networks: grant.networks });
    const version = await writeGrantRow(this.replica, key, column);
    if (this.#following !== null) await this.#view.refresh();
    return version;
  }

  /** Returns the live edges that may not enforce a change yet, and logs them. */
  async findUnresponsiveEdges(): Promise<string[]> {
    const edges = await this.#grantsPoll.unconfirmed();
    const text = `these edges did not respond after a grant changed, and may still apply the previous one: ${edgeNames(edges)}`;
    if (edges.length > 0) this.#log.error("grants-not-enforced", text, { edges });
    return edges;
  }

  /** Like `write`, for the record of an approval. */
  async writeApproval(key: ApprovalKey, column: string | null): Promise<number | null> {
    if (!this.#hasSynced) throw new PatinaError("GRANT_UNSYNCED", UNSYNCED);
    return await writeApprovalRow(this.replica, key, column);
  }

  stop(): void {
    this.#isStopped = true;
    this.#maintenance?.stop();
    this.#grantsPoll.stop();
    this.#outboundPoll.stop();
    this.#view.stop();
  }

  async #outboundObstacle(): Promise<string | null> {
    const members = [this.#edgeWithoutRelay ?? [], await this.#outboundPoll.unconfirmed()].flat();
    if (members.length === 0) return null;
    return (
      `these members do not support outbound-only hosts, or do not respond: ${edgeNames(members)};` +
      ' set relay.mode to "listen" or "on" on every edge, and try again'
    );
  }

  async #nameObstacle(name: string): Promise<string | null> {
    if (!this.#hasSynced) return UNSYNCED;
    const kind = (await this.replica.store.getObject("nodes", name))?.kind ?? "";
    if (kind === "" || kind === "restricted") return null;
    return (
      `the name ${name} belongs to a member of the cluster; use another name, or delete that` +
      ` member's row with patina hosts remove ${name} --objects take-over`
    );
  }

  #follow(): Promise<void> {
    if (!this.#isStopped)
      this.#maintenance ??= every(
        MAINTENANCE_MS,
        () => this.#view.refreshInBackground(),
        (error) => this.#log.debug?.("poll-unanswered", errorText(error)),
      );
    return (this.#following ??= this.#view.start().catch((error: unknown) => {
      this.#following = null;
      throw error;
    }));
  }
}

const UNSYNCED = "the member has not caught up with its cluster yet; try again shortly";
const MAINTENANCE_MS = 15_000;
