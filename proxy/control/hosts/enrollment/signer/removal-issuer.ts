/**
 * Turns a signer's records of removed hosts into signed removals. Removals are derived on demand and not
 * recorded, so they also cover hosts that an earlier version removed, and follow a rotation of the CA. The
 * registry's stored statements are signed in the same way.
 */
import { createPrivateKey } from "node:crypto";
import { DAY_MS } from "#base/text/duration.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import {
  isAboutHost,
  isTakeover,
  signRemoval,
  statementIdOf,
  type Removal,
  type RemovalStatement,
} from "#proxy/removals/removal.ts";
import type { Authority, CaDirectory } from "./ca-directory.ts";
import type { HostRegistry } from "./host-registry.ts";
import { publicKeyOf, type HostRecord } from "../protocol.ts";

export class RemovalIssuer {
  readonly #directory: CaDirectory;
  readonly #hosts: HostRegistry;
  /** The last result for each region, by statement ID and CAs, so that a renewal rarely signs anything. */
  readonly #signedByRegion = new Map<string, Map<string, Removal>>();
  readonly #pins = new Map<string, string>();

  constructor({ directory, hosts }: { directory: CaDirectory; hosts: HostRegistry }) {
    this.#directory = directory;
    this.#hosts = hosts;
  }

  /**
   * Returns all unexpired removals, signed for the hosts of a region. `joining` is a host that is about
   * to be recorded.
   */
  async issue(region: string, nowMs: number, joining?: HostRecord): Promise<Removal[]> {
    const statements = await this.#statements(nowMs, joining);
    if (statements.length === 0) return [];
    const global = (await this.#directory.global())?.current;
    const authorityByRegion = new Map<string, Authority | undefined>();
    for (const one of new Set([region, ...statements.flatMap(({ host }) => host?.region ?? [])])) {
      authorityByRegion.set(one, (await this.#directory.ofRegion(one))?.current);
    }
    const before = this.#signedByRegion.get(region);
    const signed = new Map<string, Removal>();
    for (const { host, statement } of statements) {
      const origin = host && authorityByRegion.get(host.region);
      const onTheWay = global === undefined ? [] : [origin, global];
      const chain = [...onTheWay, authorityByRegion.get(region)].filter((one) => one !== undefined);
      const id = [statementIdOf(statement), ...chain.map(({ pin }) => pin)].join();
      signed.set(id, before?.get(id) ?? (await signRemoval(statement, chain.map(withPrivateKey))));
    }
    this.#signedByRegion.set(region, signed);
    return [...signed.values()];
  }

  /** Returns the statements about a name, and a time that is not before its last removal. */
  async ofName(name: string, nowMs: number) {
    const all = await this.#statements(nowMs, undefined);
    const own = all.filter(({ statement }) => statement.name === name && !isTakeover(statement));
    let atMs = 0;
    for (const { host, statement } of own) {
      const latestMs = statement.expiresAtMs - REMOVAL_DAYS * DAY_MS;
      atMs = Math.max(atMs, host ? await this.#hosts.removedAtMs(host.id) : latestMs);
    }
    return { statements: own.map(({ statement }) => statement), atMs };
  }

  /** Returns the pins of a host's keys. */
  keysOf({ id, global }: HostRecord): readonly string[] {
    if (global === null) return [id];
    return [id, this.#pins.getOrInsertComputed(global.publicKey, () => pinOf(publicKeyOf(global)))];
  }

  async #statements(
    nowMs: number,
    joining: HostRecord | undefined,
  ): Promise<{ host?: HostRecord; statement: RemovalStatement }[]> {
    const { hosts, removed, statements: stored } = await this.#hosts.list();
    if (joining !== undefined && !hosts.some(({ id }) => id === joining.id)) hosts.push(joining);
    const removedIds = new Set(removed);
    const hostsByName = Map.groupBy(hosts, (host) => host.name);
    const statements: { host?: HostRecord; statement: RemovalStatement }[] = [];
    for (const statement of stored.filter(({ expiresAtMs }) => expiresAtMs > nowMs)) {
      statements.push({ statement });
      if (!isAboutHost(statement) || isTakeover(statement)) continue;
      const current = hostsByName.get(statement.name)?.findLast(({ id }) => !removedIds.has(id));
      if (current !== undefined && statement.successor === null)
        statements.push({ statement: { ...statement, successor: current.id } });
    }
    for (const [name, namesakes] of hostsByName) {
      // Signers' clocks can differ, so the time of joining does not show which host is the current one.
      const gone = namesakes.filter(({ id }) => removedIds.has(id));
      const ordered = [...gone, ...namesakes.filter(({ id }) => !removedIds.has(id))];
      for (const [at, host] of gone.entries()) {
        const removedAtMs = await this.#hosts.removedAtMs(host.id);
        // Whole days make the statements of different signers equal.
        const expiresAtMs = (Math.ceil(removedAtMs / DAY_MS) + REMOVAL_DAYS) * DAY_MS;
        if (expiresAtMs <= nowMs) continue;
        const keys = this.keysOf(host);
        const successor = ordered[at + 1]?.id ?? null;
        statements.push({ host, statement: { name, keys, successor, expiresAtMs } });
      }
    }
    return statements;
  }
}

function withPrivateKey({ pin, keyPem }: Authority) {
  return { pin, privateKey: createPrivateKey(keyPem) };
}

/**
 * Exceeds the largest `signer.certificate_days`, because the setting may have been higher when the host
 * last renewed, and leaves a month for a signer that receives the removal late.
 */
export const REMOVAL_DAYS = 400;
