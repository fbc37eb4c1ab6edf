/** Reports the state of a restricted host's uplink in its log, its metrics and its list of problems. */
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { REMOVED_TEXT } from "#proxy/removals/own-removal.ts";
import type { Problem } from "../../../problem.ts";
import type { MachineSender } from "./machine-sender.ts";
import { type Link, type LinkFailure, STALLED_REASON } from "./member-links.ts";

interface UplinkStatusOptions {
  readonly node: string;
  readonly sender: Pick<MachineSender, "rejections" | "delayed" | "pendingCount">;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

export interface UplinkSummary {
  /** The name and address of the connected member, or null. */
  readonly member: string | null;
  readonly address: string | null;
  /** The number of machines whose last change no member has confirmed. */
  readonly pending: number;
  readonly rejected: number;
  /** The number of an outbound-only host's sessions, and the edges that it dials. */
  readonly sessions?: { readonly open: number; readonly edges: readonly string[] };
}

export class UplinkStatus {
  /** Whether a member has rejected this host as removed, and none has accepted it since. */
  isRemoved = false;
  readonly #options: UplinkStatusOptions;
  #link: Link | null = null;
  #failure: (LinkFailure & { readonly atMs: number }) | null = null;
  /** The address of this host's relay, while no edge can connect to it. */
  #unreachableAt: string | null = null;
  #failures = new Repeats();
  #listener: (problems: readonly Problem[]) => void = () => undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: UplinkStatusOptions) {
    this.#options = options;
  }

  /** The reason why no member is connected, or null if one is. */
  get outage(): string | null {
    if (this.#link !== null) return null;
    const failure = this.#failure;
    return `no member is connected${failure === null ? "" : ` (${failure.address}: ${failure.reason})`}`;
  }

  /** Returns the state for `patina status`. */
  summary(): UplinkSummary {
    const { sender } = this.#options;
    const [member = null, address = null] = [this.#link?.offer?.member, this.#link?.address];
    return { member, address, pending: sender.pendingCount, rejected: sender.rejections.size };
  }

  subscribe(listener: (problems: readonly Problem[]) => void): void {
    this.#listener = listener;
    this.#report();
  }

  setLink(link: Link | null): void {
    this.#link = link;
    this.#unreachableAt = null;
    this.#report();
    if (link === null) return;
    this.isRemoved = false;
    this.#failure = null;
    this.#failures = new Repeats();
    const { address } = link;
    const member = link.offer?.member;
    const text = `connected to the member ${member} at ${address}`;
    this.#options.log.info?.("uplink-connected", text, { member, address });
  }

  /** A member's rejection or a stalled handshake explains more than another member's network error, so it is kept for a while. */
  failed(failure: LinkFailure): void {
    const before = this.#failure;
    const atMs = performance.now();
    // The host may be searching for a better member than its current one.
    if (this.#link !== null && failure.address !== this.#link.address) return;
    this.isRemoved ||= failure.isRejection && failure.reason === REMOVED_TEXT;
    if (before !== null && rankOf(failure) < rankOf(before) && atMs - before.atMs < KEEP_MS) return;
    this.#failure = { ...failure, atMs };
    this.changed();
    const isNewRejection = failure.isRejection && before?.isRejection !== true;
    if (this.#failures.count(atMs) === 0 && !isNewRejection) return;
    const { address, reason } = failure;
    const text = `no connection to the member at ${address}: ${reason}; changes are sent once a member accepts this host`;
    this.#options.log.warn?.("uplink-failed", text, { address });
  }

  relayTested({ address, isReachable }: { address: string; isReachable: boolean }): void {
    const { log, node } = this.#options;
    if (!isReachable && this.#unreachableAt === null)
      log.warn?.("relay-not-reached", unreachableText(node, address), { address });
    this.#unreachableAt = isReachable ? null : address;
    this.changed();
  }

  /** Schedules a report, which combines the changes of a burst. */
  changed(): void {
    this.#timer ??= setTimeout(() => this.#report(), REPORT_MS).unref();
  }

  #report(): void {
    const { node, sender, metrics } = this.#options;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    metrics.gauge("patina_uplink_up").set(Number(this.#link !== null));
    metrics.gauge("patina_uplink_machines", { state: "rejected" }).set(sender.rejections.size);
    metrics.gauge("patina_uplink_machines", { state: "pending" }).set(sender.pendingCount);
    const hint = this.#failure !== null && rankOf(this.#failure) === 0 ? MOVED_HINT : "";
    const critical = [
      ...(this.outage === null
        ? []
        : [`Changes on ${node} do not reach the cluster: ${this.outage}${hint}`]),
      ...(this.#unreachableAt === null ? [] : [unreachableText(node, this.#unreachableAt)]),
      ...sender.rejections
        .entries()
        .map(([id, problem]) => `The machine ${id} was rejected: ${problem}`),
    ];
    const { size } = sender.delayed;
    const warnings =
      size === 0 ? [] : [`The changes of ${size} machines are delayed: ${THROTTLED}`];
    const problemOf = (severity: Problem["severity"]) => (message: string) =>
      ({ kind: "source", severity, subject: node, message }) as const;
    this.#listener([...critical.map(problemOf("critical")), ...warnings.map(problemOf("warning"))]);
  }
}

function rankOf({ isRejection, reason }: LinkFailure): number {
  return isRejection ? 2 : Number(reason === STALLED_REASON);
}

function unreachableText(node: string, address: string): string {
  return (
    `No edge can connect to the relay of ${node} at ${address}. Allow or forward that TCP port, or join` +
    " this host again with a token from patina join-token create --outbound-only, which needs no inbound port"
  );
}

export const THROTTLED =
  "the host exceeds its write rate limit (restricted_hosts.rows_per_second on the member)";
const MOVED_HINT =
  ". If the signer has a new address, run patina join TOKEN --signer ADDRESS with the original token";
const REPORT_MS = 100;
const KEEP_MS = 30_000;
