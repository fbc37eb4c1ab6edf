/**
 * Sends this host's machines to the connected member, first all of them and then each one that changes,
 * and records the member's results.
 *
 * Only IDs are queued. A machine is read from the database just before it is sent, so the last message
 * about it always has its current state.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { StoredMachine } from "#replica/replica.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import type { UpdateResult } from "../core/machine-mirror.ts";
import { FRAME_BYTES_MAX } from "../frame-socket.ts";
import { isId, printMachine } from "../messages.ts";
import type { Link } from "./member-links.ts";

interface MachineSenderOptions {
  readonly store: Pick<StoreClient, "watchTable" | "select" | "getObject">;
  readonly log: Logger;
  /** Called when the result or the pending state of a machine may have changed. */
  readonly onProgress: (id: string) => void;
}

export class MachineSender {
  /** The reason for each machine's rejection. It is retained while the host reconnects. */
  readonly rejections = new Map<string, string>();
  /** The machines whose changes the member delays because of the write rate limit. */
  readonly delayed = new Set<string>();
  /** The IP addresses that this host has moved away from. Its machines there are withheld. */
  readonly formerIps = new Set<string>();
  /** The former IP address of each withheld machine. */
  readonly #withheld = new Map<string, string>();
  readonly #options: MachineSenderOptions;
  readonly #unsent = new Set<string>();
  /** The rejected machines that are sent again, one for each machine that is deleted. */
  readonly #overQuota = new Set<string>();
  readonly #reading = new Set<string>();
  /** The last message about each machine on this connection. `seq` is null after its final result. */
  readonly #sent = new Map<string, { readonly text: string; seq: number | null }>();
  readonly #watches: { close(): void }[] = [];
  #link: Link | null = null;
  #listing: "due" | "sending" | "done" = "due";
  /** The number of machines at the start of `#unsent` that belong to the list. */
  #unlisted = 0;
  #seq = 0;
  #isSending = false;

  constructor(options: MachineSenderOptions) {
    this.#options = options;
  }

  get pendingCount(): number {
    const unconfirmed = this.#sent.keys().filter((id) => this.#sent.get(id)?.seq !== null);
    return new Set([...this.#unsent, ...this.#reading, ...unconfirmed]).size;
  }

  async start(): Promise<void> {
    for (const table of ["machines", "services", "checks"]) {
      const watch = await watchKeys(this.#options.store, table, {
        onKeys: (keys) => this.changed(keys.map(([id]) => String(id))),
      });
      if (watch !== null) this.#watches.push(watch);
    }
  }

  stop(): void {
    this.#link = null;
    for (const watch of this.#watches) watch.close();
  }

  /** Returns whether a member has yet to confirm or reject the machine's current state. */
  isPending(id: string): boolean {
    if (this.#link === null || this.#listing !== "done") return true;
    return (
      this.#unsent.has(id) || this.#reading.has(id) || (this.#sent.get(id)?.seq ?? null) !== null
    );
  }

  setLink(link: Link | null): void {
    this.#link = link;
    this.#listing = "due";
    for (const [id, { seq }] of this.#sent) if (seq !== null) this.#unsent.add(id);
    this.#sent.clear();
    this.delayed.clear();
    link?.socket.on("drain", () => void this.#send());
    void this.#send();
  }

  changed(ids: Iterable<string>): void {
    for (const id of ids) {
      // Without a connection the IDs are only counted, because the next one starts with all machines.
      if (this.#link !== null || this.#unsent.size < OFFLINE_IDS_MAX) this.#unsent.add(id);
      this.#options.onProgress(id);
    }
    void this.#send();
  }

  /** Removes the former IP addresses that no machine uses. Returns whether there were any. */
  forgetUnusedIps(): boolean {
    const unused = this.formerIps.difference(new Set(this.#withheld.values()));
    if (this.#listing !== "done" || unused.size === 0) return false;
    for (const ip of unused) this.formerIps.delete(ip);
    return true;
  }

  /** Sends the rejected machines again. */
  retry(): void {
    for (const id of this.rejections.keys()) this.#sent.delete(id);
    this.changed([...this.rejections.keys()]);
  }

  /** A result with the sequence number 0 rejects a machine that the member had accepted. */
  receive({ id, seq, status, problem, isOverQuota }: UpdateResult): void {
    const sent = this.#sent.get(id);
    if (sent === undefined || (sent.seq ?? 0) !== seq) return;
    if (status === "delayed") this.delayed.add(id);
    else {
      sent.seq = null;
      this.delayed.delete(id);
      if (sent.text === "null") this.#sent.delete(id);
      if (isOverQuota === true) this.#overQuota.add(id);
      else this.#overQuota.delete(id);
      this.#setProblem(id, problem);
    }
    this.#options.onProgress(id);
  }

  async #send(): Promise<void> {
    if (this.#isSending) return;
    this.#isSending = true;
    for (
      let link = this.#link;
      link !== null && !link.socket.writableNeedDrain;
      link = this.#link
    ) {
      try {
        if (!(await this.#step(link))) break;
      } catch (error) {
        if (!(error instanceof PatinaError)) throw error;
        if (this.#link === null) break;
        const text = `cannot read this host's machines; retrying: ${errorText(error)}`;
        this.#options.log.warn?.("uplink-not-read", text);
        for (const id of this.#reading) this.#unsent.add(id);
        await sleep(RETRY_MS, undefined, { ref: false });
      }
    }
    this.#isSending = false;
    // A change can arrive between the last step and this point.
    if (this.#unsent.size > 0 && this.#link?.socket.writableNeedDrain === false) void this.#send();
  }

  /** Returns false if there is nothing to send. */
  async #step(link: Link): Promise<boolean> {
    const { store, onProgress } = this.#options;
    if (this.#listing === "due") {
      const ids = await store.select("SELECT id FROM patina_machines", []);
      if (link !== this.#link) return true;
      for (const id of [...ids.map(String), ...this.rejections.keys()]) this.#unsent.add(id);
      this.#listing = "sending";
      this.#unlisted = this.#unsent.size;
    }
    // Machines that keep changing must not delay the end of the list.
    if (this.#listing === "sending" && this.#unlisted <= 0) {
      link.frames.send({ kind: "listed" });
      this.#listing = "done";
    }
    const ids = this.#unsent.values().take(BATCH_SIZE).toArray();
    for (const id of ids) {
      this.#unsent.delete(id);
      this.#reading.add(id);
    }
    const machines = await Promise.all(ids.map((id) => store.getObject("machines", id)));
    this.#reading.clear();
    if (link !== this.#link) return true;
    this.#unlisted -= ids.length;
    for (const [at, id] of ids.entries()) {
      const stored = machines[at];
      if (!this.#withhold(link, id, stored))
        this.#sendMachine(link, id, stored ? printMachine(stored) : null);
      onProgress(id);
    }
    return ids.length > 0;
  }

  /** Rejects a machine and returns true if one of its services is at a former IP address. */
  #withhold({ frames }: Link, id: string, machine: StoredMachine | null | undefined): boolean {
    const ip = machine?.services
      .flatMap(({ address }) => parseAddress(address)?.host ?? [])
      .find((one) => this.formerIps.has(one));
    this.#withheld.delete(id);
    if (ip === undefined) return false;
    this.#withheld.set(id, ip);
    if (this.#sent.delete(id))
      frames.send({ kind: "machine", seq: (this.#seq += 1), id, machine: null });
    this.#setProblem(id, `this host has moved away from ${ip}`);
    return true;
  }

  #sendMachine({ frames }: Link, id: string, machine: unknown): void {
    const text = JSON.stringify(machine);
    const before = this.#sent.get(id)?.text;
    if (text === before) return;
    // Only SQL can create such an ID.
    if (!isId(id)) return this.#setProblem(id, machine === null ? null : "its ID is invalid");
    const seq = (this.#seq += 1);
    const isSent = frames.send({ kind: "machine", seq, id, machine });
    if (!isSent) {
      frames.send({ kind: "machine", seq, id, machine: null });
      this.#sent.delete(id);
      return this.#setProblem(id, `its services and checks exceed ${FRAME_BYTES_MAX} bytes`);
    }
    this.#sent.set(id, { text, seq });
    if (machine !== null) return;
    // A deleted machine may have made room in a quota.
    const wasPublished = before !== undefined && !this.rejections.has(id);
    this.rejections.delete(id);
    if (wasPublished) this.#retryOverQuota();
  }

  #retryOverQuota(): void {
    for (const id of this.#overQuota) {
      this.#overQuota.delete(id);
      if (!this.rejections.has(id)) continue;
      this.#sent.delete(id);
      return void this.#unsent.add(id);
    }
  }

  #setProblem(id: string, problem: string | null): void {
    if (problem === null) return void this.rejections.delete(id);
    if (this.rejections.get(id) === problem) return;
    this.rejections.set(id, problem);
    const text = `the machine ${id} was rejected, and receives no requests: ${problem}`;
    this.#options.log.warn?.("machine-rejected", text, { machine: id });
  }
}

/** Number of machines that are read together. Their messages must fit the limit of unsent bytes. */
const BATCH_SIZE = 4;
const OFFLINE_IDS_MAX = 10_000;
const RETRY_MS = 1_000;
