/**
 * Keeps the grants and the members' IP addresses in memory, so that a member can check each machine of a
 * restricted host without a query.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { readNetwork } from "#base/net/network-set.ts";
import { serialTask } from "#base/serial-task.ts";
import {
  accessOf,
  GRANT_PREFIX,
  grantRowId,
  ipOf,
  machineProblem,
  parseGrant,
  type CheckedMachine,
  type ParsedGrant,
  type RestrictedIdentity,
} from "#model/rows/grants.ts";
import type { Replica } from "#replica/replica.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { readGrantRows, type GrantReplica } from "./grant-rows.ts";

interface GrantViewOptions {
  readonly replica: GrantReplica & Pick<Replica, "direct" | "pings">;
  readonly onChange: () => void;
  readonly log: Logger;
}

interface Member {
  readonly name: string;
  readonly actorId: string;
  readonly isUp: boolean;
}

export class GrantView {
  readonly #options: GrantViewOptions;
  #grantByRowId = new Map<string, { column: string; grant: ParsedGrant | null }>();
  #memberByIp = new Map<string, Member>();
  /** The time at which each member failed a ping. It counts as down until its next packet. */
  readonly #silentMs = new Map<string, number>();
  /** The read that is in progress or last finished, and the one that follows it. */
  #watch: { close(): void } | null = null;
  #isStopped = false;

  constructor(options: GrantViewOptions) {
    this.#options = options;
  }

  /** Reads the rows, and then follows their changes. */
  async start(): Promise<void> {
    this.#watch ??= await watchKeys(this.#options.replica.store, "apps", {
      only: CHANGED,
      onKeys: () => this.refreshInBackground(),
    });
    if (this.#isStopped) this.#watch?.close();
    await this.refresh();
  }

  check(identity: RestrictedIdentity, machine: CheckedMachine): string | null {
    const access = accessOf(
      identity,
      (key) => this.#grantByRowId.get(grantRowId(key))?.grant ?? null,
    );
    return machineProblem(access, machine, (ip) => {
      const network = readNetwork(ip);
      const member = this.#memberByIp.get(network ?? "");
      // The address of a member that is down may have been given to this host.
      const isInherited = member?.isUp === false && network === readNetwork(identity.ip);
      return member === undefined || isInherited ? null : member.name;
    });
  }

  /** Pings the member at a restricted host's IP address, which may have died too recently to be down. */
  async probeMemberAt(ip: string): Promise<void> {
    const { pings, store } = this.#options.replica;
    const member = this.#memberByIp.get(readNetwork(ip) ?? "");
    if (member?.isUp !== true || member.actorId === store.actorId) return;
    if ((await pings.ping(member.actorId, PING_MS)) !== null) return;
    this.#silentMs.set(member.actorId, performance.now());
    this.refreshInBackground();
  }

  /** Resolves once the view includes all earlier commits. */
  readonly refresh = serialTask(() => this.#read());

  refreshInBackground(): void {
    this.refresh().catch((error: unknown) => {
      if (this.#isStopped) return;
      const text = `cannot read the grants, so the previous ones apply here; retrying: ${errorText(error)}`;
      this.#options.log.warn?.("grants-not-read", text);
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#watch?.close();
  }

  async #read(): Promise<void> {
    const { replica, onChange } = this.#options;
    const [rows, members] = await Promise.all([readGrantRows(replica), this.#readMembers()]);
    const before = this.#grantByRowId;
    let hasChanged =
      rows.length !== before.size ||
      JSON.stringify([...members]) !== JSON.stringify([...this.#memberByIp]);
    this.#memberByIp = members;
    this.#grantByRowId = new Map();
    for (const row of rows) {
      const id = grantRowId(row);
      const { column } = row;
      const known = before.get(id);
      hasChanged ||= known?.column !== column;
      this.#grantByRowId.set(
        id,
        known?.column === column ? known : { column, grant: parseGrant(column) },
      );
    }
    if (hasChanged && !this.#isStopped) onChange();
  }

  /** Of several members at one address, a live one is returned. */
  async #readMembers(): Promise<Map<string, Member>> {
    const { store, direct, pings } = this.#options.replica;
    const live = new Set([store.actorId, ...direct.members()]);
    for (const [actorId, atMs] of this.#silentMs)
      if (!live.has(actorId) || pings.receivedMs(actorId) > atMs) this.#silentMs.delete(actorId);
    const rows = await store.select(MEMBERS, []);
    const entries = rows.flatMap(([id, address, actor]) => {
      const ip = readNetwork(ipOf(String(address)));
      const actorId = String(actor);
      const isUp = live.has(actorId) && !this.#silentMs.has(actorId);
      return ip === null ? [] : [[ip, { name: String(id), actorId, isUp }] as const];
    });
    return new Map(entries.toSorted(([, one], [, other]) => Number(one.isUp) - Number(other.isUp)));
  }
}

const PING_MS = 1_500;
const CHANGED = new RegExp(`${GRANT_PREFIX}(?:host|pool)/`);
export const MEMBERS =
  "SELECT id, address, lower(actor_id) FROM patina_nodes WHERE kind IN ('edge', 'worker') ORDER BY id";
