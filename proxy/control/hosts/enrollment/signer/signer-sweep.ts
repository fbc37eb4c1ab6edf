/** Deletes the records that a signer no longer needs, so that daily replacements never fill it. */
import { DAY_MS } from "#base/text/duration.ts";
import { activeHosts, removedNames } from "./host-registry.ts";
import type { HostRecord } from "../protocol.ts";
import { REMOVAL_DAYS } from "./removal-issuer.ts";
import type { Signer } from "./signer.ts";

export class Sweeper {
  readonly #signer: Signer;
  /** When each record whose name owns objects is checked again. The check scans whole tables. */
  #keptUntilMs = new Map<string, number>();

  constructor(signer: Signer) {
    this.#signer = signer;
  }

  /**
   * Deletes expired removals, and the records of ephemeral hosts that their cluster has expired. A record
   * stays while its name owns objects, because it decides who may take that name, or has a removal.
   */
  async sweep(nowMs: number): Promise<void> {
    const { hosts, census } = this.#signer;
    await hosts.deleteExpiredStatements(nowMs);
    const list = await hosts.list();
    const tokenById = new Map(list.hosts.map(({ id, tokenId }) => [id, tokenId]));
    for (const id of list.removed) {
      const isOver = nowMs - (await hosts.removedAtMs(id)) > (REMOVAL_DAYS + 1) * DAY_MS;
      if (isOver) await this.#forget(id, tokenById.get(id) ?? null);
    }
    if (census === null) return;
    const monotonicMs = performance.now();
    this.#keptUntilMs = new Map([...this.#keptUntilMs].filter(([, ms]) => ms > monotonicMs));
    const withRemoval = removedNames(list);
    const hasExpired = ({ id, name, region, expireAfterMs = Infinity }: HostRecord): boolean =>
      (census.downForMs(name) ?? -1) >= expireAfterMs &&
      census.find(name) === undefined &&
      !census.isStarting(name) &&
      !census.isUnknown(region) &&
      !withRemoval.has(name) &&
      !this.#keptUntilMs.has(id);
    const expired = activeHosts(list).filter(hasExpired);
    if (expired.length === 0) return;
    const owners = await census.ownersAmong(expired.map(({ name }) => name));
    for (const { id, name, tokenId, expireAfterMs = 0 } of expired.filter(hasExpired)) {
      if (owners.has(name)) this.#keptUntilMs.set(id, monotonicMs + expireAfterMs);
      else await this.#forget(id, tokenId);
    }
  }

  async #forget(id: string, tokenId: string | null): Promise<void> {
    await this.#signer.tokens.deleteIfSingleUse(tokenId);
    await this.#signer.hosts.forget(id);
  }
}
