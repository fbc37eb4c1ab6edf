/**
 * Lets a process that an upgrade has replaced start machines on demand. That process has no
 * replica, so it sends its wake requests to the admin socket of its successor. The response
 * contains the hosts' responses, and the row changes from which its routing table learns that a
 * machine has started, and at which address.
 *
 * The two processes can be of different releases, so only add to the messages.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { sendAdminRequest } from "#replica/admin/admin-client.ts";
import { adminError } from "#replica/admin/errors.ts";
import type { Replica } from "#replica/replica.ts";
import type { ChangeStreamEvent, Watermark } from "#replica/types.ts";
import type { WakeRequest, WakeResult, WakeTarget } from "#routing/autostart/autostart-client.ts";

interface ForwardRequest {
  /** The position of the old process's routing table. */
  readonly from: Watermark;
  readonly tables: readonly string[];
  readonly wakes: readonly WakeTarget[];
}

interface ForwardResponse {
  /** One entry for each wake request, which is null while its host has not responded. */
  readonly results: readonly (WakeResult | null)[];
  /** The change stream's events after `from`, as encoded by `encodeValue`. */
  readonly events: string;
}

interface WakeForwarderOptions {
  readonly adminPath: string;
  readonly tables: readonly string[];
  readonly log: Logger;
  /** Returns the routing table's position, or null if it has none or follows a local store. */
  readonly position: () => Watermark | null;
  readonly onEvent: (event: ChangeStreamEvent) => void;
  readonly onResult: (wake: WakeRequest, result: WakeResult) => void;
}

/** The old process's side. Waiting requests repeat their wake requests, so a lost one needs no retry. */
export class WakeForwarder {
  readonly #options: WakeForwarderOptions;
  /** Pending wake requests, oldest first. The routing table bounds the number of slots. */
  readonly #wakeByCell = new Map<number, WakeRequest>();
  #isRunning = false;

  constructor(options: WakeForwarderOptions) {
    this.#options = options;
  }

  wake(request: WakeRequest): void {
    this.#wakeByCell.set(request.cell, request);
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#wakeByCell.size > 0) {
      const wakes = [...this.#wakeByCell.values().take(WAKES_MAX)];
      for (const { cell } of wakes) this.#wakeByCell.delete(cell);
      await this.#forward(wakes);
      await sleep(PAUSE_MS, undefined, { ref: false });
    }
    this.#isRunning = false;
  }

  async #forward(wakes: readonly WakeRequest[]): Promise<void> {
    const { adminPath: path, tables, log, position, onEvent, onResult } = this.#options;
    const from = position();
    if (from === null) return;
    const targets = wakes.map(({ machineId, appId, host }) => ({ machineId, appId, host }));
    const request = { Edge: { Relay: { from, tables, wakes: targets } satisfies ForwardRequest } };
    try {
      for await (const reply of sendAdminRequest({ path, silenceMs: SILENCE_MS }, request)) {
        // After a rollback, the routing table follows the local store again.
        if (reply.kind !== "json" || position() !== from) continue;
        const { events, results } = reply.value as ForwardResponse;
        for (const event of JSON.parse(events, decodeValue) as ChangeStreamEvent[]) onEvent(event);
        for (const [at, wake] of wakes.entries()) {
          const result = results[at];
          if (result) onResult(wake, result);
        }
      }
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      log.debug?.("wake-not-relayed", errorText(error));
      // The socket is unreachable until the successor has opened its replica, but a rejection is permanent.
      if (error.code === "ADMIN_REFUSED") for (const wake of wakes) onResult(wake, "refused");
    }
  }
}

/** The successor's side. Throws `ADMIN_REFUSED` if the old routing table cannot be brought up to date. */
export async function serveForwardedWakes(
  request: unknown,
  replica: Pick<Replica, "changes">,
  wake: (target: WakeTarget) => WakeResult | null,
): Promise<ForwardResponse> {
  if (!isForwardRequest(request))
    throw adminError("ADMIN_REFUSED", "the Relay request is malformed");
  const { from, tables, wakes } = request;
  const events: ChangeStreamEvent[] = [];
  for await (const event of replica.changes({ from, tables })) {
    if (event.kind === "reset") {
      throw adminError("ADMIN_REFUSED", `the change stream cannot be resumed: ${event.reason}`);
    }
    if (events.push(event) === EVENTS_MAX || event.kind === "caughtUp") break;
  }
  return { results: wakes.map(wake), events: JSON.stringify(events, encodeValue) };
}

function isForwardRequest(value: unknown): value is ForwardRequest {
  const { from, tables, wakes } = (value ?? {}) as Partial<ForwardRequest>;
  if (!Array.isArray(tables) || !Array.isArray(wakes) || wakes.includes(null)) return false;
  const names = (wakes as WakeTarget[]).flatMap((one) => [one.machineId, one.appId, one.host]);
  const strings: unknown[] = [from?.databaseId, ...names, ...(tables as unknown[])];
  return Number.isSafeInteger(from?.dbVersion) && strings.every((one) => typeof one === "string");
}

/** Encodes the SQL values that JSON lacks. A row's values are never objects, so the result is unambiguous. */
function encodeValue(this: Record<string, unknown>, key: string): unknown {
  // A Buffer's `toJSON` has already been applied to the second argument.
  const value = this[key];
  if (typeof value === "bigint") return { $: ["integer", String(value)] };
  if (value === Infinity || value === -Infinity) return { $: ["real", String(value)] };
  return value instanceof Uint8Array ? { $: ["blob", Buffer.from(value).toString("hex")] } : value;
}

function decodeValue(_key: string, value: unknown): unknown {
  const tagged = (value as { readonly $?: unknown } | null)?.$;
  if (!Array.isArray(tagged)) return value;
  const [type, text] = tagged as [string, string];
  if (type === "blob") return new Uint8Array(Buffer.from(text, "hex"));
  return type === "integer" ? BigInt(text) : Number(text);
}

/** Keeps a request below the admin socket's size limit. */
const WAKES_MAX = 64;
/** Maximum number of batches of rows in one response. The next request fetches the rest. */
const EVENTS_MAX = 16;
const PAUSE_MS = 50;
const SILENCE_MS = 2_000;
