/**
 * Keeps a restricted host's list of members current, and finds out whether its member has been removed.
 *
 * A removed member cannot be trusted to report that, or to list the others. The host therefore queries
 * another member at intervals, and accepts a removal only with the CA's signature.
 */
import { lookup } from "node:dns/promises";
import { mkdir } from "node:fs/promises";
import { isIP } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { Repeats } from "#base/repeats.ts";
import { readStateFile } from "#base/state-file.ts";
import { ipPort } from "#replica/config-fields.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { MEMBERS_MAX, type UplinkConfig } from "#proxy/config/uplink-section.ts";
import { parseRemoval, verifyRemoval } from "#proxy/removals/removal.ts";
import type { RemovalStore } from "#proxy/removals/removal-store.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import { knownMembers } from "../../enrollment/host/restricted-renewal.ts";
import type { MemberAddress } from "../core/member-choice.ts";
import { queryMember } from "../queries.ts";
import type { Link } from "./member-links.ts";

interface MemberDirectoryOptions {
  readonly config: UplinkConfig;
  readonly stateFolder: string;
  readonly removals: Pick<RemovalStore, "wasRemoved" | "add" | "save">;
  readonly log: Logger;
  /** Returns the connection to the current member, or null. */
  readonly link: () => Pick<Link, "address" | "pin"> | null;
  readonly onMembers: (members: readonly MemberAddress[]) => void;
}

export class MemberDirectory {
  /** Whether the last check reached no member apart from the current one, so that only a signer can help. */
  needsSigner = false;
  readonly #options: MemberDirectoryOptions;
  readonly #file: string;
  readonly #stopping = new AbortController();
  readonly #failures = new Map<string, Repeats>();
  /** The live members according to the current member, and according to the last other one that responded. */
  readonly #learned = { current: [] as MemberAddress[], other: [] as MemberAddress[] };
  /** The configured members and those from a signer, each with its last resolved addresses. */
  #known = new Map<string, readonly string[]>();
  #saved = "";
  #saving: Promise<void> = Promise.resolve();

  constructor(options: MemberDirectoryOptions) {
    this.#options = options;
    this.#file = join(options.stateFolder, "uplink-members.json");
  }

  async start(): Promise<void> {
    await this.#attempt("uplink-not-read", `cannot read ${this.#file}`, async () => {
      // If the file is damaged, the next list from a member replaces it.
      const saved = await readStateFile(this.#file, savedMembers, { onDamage: "ignore" });
      this.#saved = JSON.stringify(saved);
      this.#learned.other = saved ?? [];
    });
    await this.#readKnown();
    void this.#run();
  }

  /** Records the list that the current member has sent. */
  learn(members: unknown): void {
    this.#learned.current = membersIn(members);
    this.#changed();
  }

  /** Stores the removals that the current member has sent, so that the relay rejects removed edges. */
  async addRemovals(texts: readonly string[]): Promise<void> {
    await this.#attempt("removal-not-saved", "cannot verify a removal", async () => {
      await Promise.all(texts.map((text) => this.#addRemoval(text)));
    });
  }

  /** Writes the removals that have no intact file, and logs a failure. */
  async saveRemovals(): Promise<void> {
    await this.#attempt("removal-not-saved", "cannot save a member's removal", () =>
      this.#options.removals.save(),
    );
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#saving;
  }

  /** Queries other members until one responds. */
  async check(): Promise<void> {
    const link = this.#options.link();
    if (link === null) return void (this.needsSigner = true);
    const others = this.#members()
      .flatMap(({ address }) => (address === link.address ? [] : { address, order: Math.random() }))
      .toSorted((one, other) => one.order - other.order);
    let isReached = false;
    for (let count = 1; others.length > 0 && !isReached; count = PARALLEL_QUERIES) {
      const queries = others.splice(0, count).map(({ address }) => this.#query(address, link.pin));
      isReached = (await Promise.all(queries)).includes(true);
    }
    this.needsSigner = !isReached;
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopping;
    let checked = { pin: "", atMs: -Infinity };
    for (await this.#resolve(); ;) {
      await sleep(TICK_MS * (0.5 + Math.random()), undefined, { ref: false });
      if (signal.aborted) return;
      const pin = this.#options.link()?.pin ?? "";
      const isRecent = performance.now() - checked.atMs < (pin === "" ? SEARCH_MS : CHECK_MS);
      if (pin === checked.pin && isRecent) continue;
      checked = { pin, atMs: performance.now() };
      await this.#readKnown();
      await this.#resolve();
      await this.check();
    }
  }

  async #query(address: string, currentPin: string): Promise<boolean> {
    const { config: files, removals, log } = this.#options;
    const { signal } = this.#stopping;
    try {
      const query = { kind: "members", pin: currentPin } as const;
      const isRemoved = (pin: string): boolean => removals.wasRemoved(pin);
      const options = { files, responseMs: QUERY_MS, signal, isRemoved };
      const response = await queryMember(address, query, options);
      if (response.pin === currentPin || isRemoved(response.pin)) return false;
      this.#learned.other = membersIn(response.members);
      this.#changed();
      for (const text of response.removals ?? []) await this.#addRemoval(text);
      return true;
    } catch (error) {
      log.debug?.("uplink-connection-failed", `${address}: ${errorText(error)}`);
      return false;
    }
  }

  async #addRemoval(text: string): Promise<void> {
    const { config, removals, log } = this.#options;
    const keys = certificatesIn(config.ca_file).map(({ publicKey }) => publicKey);
    const parsed = parseRemoval(text);
    const removal = parsed && verifyRemoval(parsed, new Map(keys.map((key) => [pinOf(key), key])));
    if (removal === null || !removals.add(removal)) return;
    const node = removal.name;
    log.info?.(
      "host-removed",
      `the host ${node} has been removed, so this host no longer trusts it`,
      {
        node,
      },
    );
    await this.saveRemovals();
  }

  async #readKnown(): Promise<void> {
    const { config } = this.#options;
    let entries: readonly string[] = config.members;
    await this.#attempt(
      "uplink-not-read",
      "cannot read the members that the last renewal stored",
      async () => void (entries = await knownMembers(config)),
    );
    const addressesOf = (entry: string): readonly string[] =>
      this.#known.get(entry) ?? [ipPort.safeParse(entry).data ?? []].flat();
    this.#known = new Map(entries.map((entry) => [entry, addressesOf(entry)]));
    this.#options.onMembers(this.#members());
  }

  /** Members are certified by IP address. A name that does not resolve keeps its last addresses. */
  async #resolve(): Promise<void> {
    const names = [...this.#known.keys()].filter((one) => isIP(splitHostPort(one).host) === 0);
    for (const entry of names) {
      const { host, port } = splitHostPort(entry);
      await this.#attempt("bootstrap-unresolved", `cannot resolve ${host}`, async () => {
        const found = (await lookup(host, { all: true })).slice(0, MEMBERS_MAX);
        this.#known.set(
          entry,
          found.map(({ address }) => joinHostPort(address, port)),
        );
        this.#options.onMembers(this.#members());
      });
    }
  }

  #members(): MemberAddress[] {
    const known = [...this.#known.values()].flat().map((address) => ({ address, isNear: false }));
    return distinct([...this.#learned.current, ...this.#learned.other, ...known]);
  }

  #changed(): void {
    if (this.#stopping.signal.aborted) return;
    this.#options.onMembers(this.#members());
    this.#saving = this.#saving.then(() =>
      this.#attempt("members-not-saved", `cannot write ${this.#file}`, async () => {
        const text = JSON.stringify(distinct([...this.#learned.current, ...this.#learned.other]));
        if (text === this.#saved) return;
        await mkdir(this.#options.stateFolder, { recursive: true, mode: 0o700 });
        await writeAtomically(this.#file, text, { durable: true, mode: 0o600 });
        this.#saved = text;
      }),
    );
  }

  /** Logs a failure. The next check tries again. */
  async #attempt(event: string, what: string, work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      const times = this.#failures.getOrInsert(event, new Repeats()).count(performance.now());
      if (times > 0) this.#options.log.warn?.(event, `${what}: ${errorText(error)}`, { times });
    }
  }
}

function membersIn(value: unknown): MemberAddress[] {
  const listed: unknown[] = Array.isArray(value) ? value.slice(0, MEMBERS_MAX) : [];
  return listed.flatMap((one) => member.safeParse(one).data ?? []);
}

function distinct(members: readonly MemberAddress[]): MemberAddress[] {
  return members.filter((one, at) => members.findIndex((m) => m.address === one.address) === at);
}

const member = z.object({ address: ipPort, isNear: z.boolean() });
const savedMembers = z.array(member).max(2 * MEMBERS_MAX);
const TICK_MS = 1_000;
/** Each check costs a member one TLS handshake. */
const CHECK_MS = 10_000;
/** Interval for reading the signer's list and resolving names while the host has no member. */
const SEARCH_MS = 3_000;
const QUERY_MS = 3_000;
const PARALLEL_QUERIES = 16;
