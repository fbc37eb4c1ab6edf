/**
 * Line protocol of the pipe from an edge process to its supervisor. A stall budget is the time for
 * which an event loop may block.
 *
 * | Line     | Meaning                                                               |
 * |----------|-----------------------------------------------------------------------|
 * | `b`      | The watchdog thread is alive (sent every 200 ms)                      |
 * | `e`      | Like `b`, but the main loop has used half of its stall budget         |
 * | `r`      | The edge is ready to serve requests                                   |
 * | `d`      | The edge is not ready: it is draining or has lost its routing table   |
 * | `s <id>` | The stall report with this ID has been written                        |
 * | `a {}`   | An alert, as JSON                                                     |
 * | `p`      | The routing table is loaded, and the edge is waiting to take over     |
 * | `h`      | The handover is complete: the replica and the database are closed     |
 * | `t`      | A startup limit has expired, so the next process needs longer limits  |
 * | `w {}`   | The current work of a loop that is late, or null once it has resumed  |
 * | `g {}`   | The progress of a process that has not been ready yet                 |
 * | `o text` | The reason why the process is out of service, or nothing if it is not |
 *
 * The edge may die in the middle of a line or write garbage. An unknown line only shows that the
 * process is alive, and at most 16 KiB of an incomplete line is buffered.
 */
import { tryParseJson } from "#base/text/json.ts";
import type { Alert, LoopPhase, ReadyState } from "../types.ts";
import { readAlert } from "./alert-outbox.ts";
import { PHASES } from "./shared-layout.ts";
import type { StartupReport } from "./startup-progress.ts";

export type PipeMessage =
  | {
      readonly kind:
        | "beat"
        | "ready"
        | "notReady"
        | "loaded"
        | "handedOver"
        | "endForeseen"
        | "startupTimedOut"
        | "unknown";
    }
  | { readonly kind: "stall"; readonly id: string }
  | { readonly kind: "alert"; readonly alert: Alert }
  | { readonly kind: "outage"; readonly text: string }
  | { readonly kind: "startup"; readonly report: StartupReport }
  | { readonly kind: "work"; readonly work: LateWork };

/**
 * The current work of a loop whose liveness signal is late. If the process aborts, this is the only
 * record of that work.
 */
export interface LateWork {
  readonly loop: string;
  readonly phase: LoopPhase;
  /** The decoded record of the work, or null if the loop has resumed. */
  readonly breadcrumb: unknown;
}

/** Encodes a work message, without the trailing newline. */
export function workLine(work: LateWork): string {
  const line = `w ${JSON.stringify(work)}`;
  return line.length < LINE_MAX ? line : `w ${JSON.stringify({ ...work, breadcrumb: "too long" })}`;
}

/** Encodes a startup's progress, without the trailing newline. */
export function startupLine({ text, isLoading }: StartupReport): string {
  return `g ${JSON.stringify({ text, isLoading })}`;
}

/** Encodes the reason for which `/readyz` fails and its hint, without the trailing newline. */
export function outageLine({ isReady, isOutOfService, reason, details }: ReadyState): string {
  if (isReady && isOutOfService !== true) return "o ";
  const hint = details?.["hint"];
  const text = typeof hint === "string" ? `${reason}; ${hint}` : reason;
  return `o ${text.replaceAll(/\s+/g, " ").slice(0, OUTAGE_CHARACTERS_MAX)}`;
}

/**
 * Encodes an alert, without the trailing newline. The fields are omitted if the line would be too
 * long.
 */
export function alertLine(alert: Alert): string {
  const line = `a ${JSON.stringify(alert, plainNumber)}`;
  return line.length < LINE_MAX ? line : `a ${JSON.stringify({ ...alert, fields: {} })}`;
}

/** Parses the bytes from one edge's pipe into messages. */
export class PipeReader {
  readonly #decoder = new TextDecoder();
  #rest = "";

  /** Consumes a chunk and returns the messages that it completes. */
  take(bytes: Uint8Array): readonly PipeMessage[] {
    const parts = (this.#rest + this.#decoder.decode(bytes, { stream: true })).split("\n");
    this.#rest = (parts.pop() ?? "").slice(0, LINE_MAX);
    return parts.map(parseLine);
  }
}

function parseLine(line: string): PipeMessage {
  const kind = KIND_BY_LETTER.get(line);
  if (kind !== undefined) return { kind };
  if (line.startsWith("a ")) return parseAlert(line.slice(2));
  if (line.startsWith("w ")) return parseWork(line.slice(2));
  if (line.startsWith("g ")) return parseStartup(line.slice(2));
  if (line.startsWith("o ")) return { kind: "outage", text: line.slice(2) };
  const id = STALL.exec(line)?.[1];
  return id === undefined ? { kind: "unknown" } : { kind: "stall", id };
}

function parseAlert(text: string): PipeMessage {
  // A truncated or invalid line is `unknown`, and still shows that the process is alive.
  const alert = readAlert(tryParseJson(text));
  return alert === null ? { kind: "unknown" } : { kind: "alert", alert };
}

function parseStartup(json: string): PipeMessage {
  const { text, isLoading } = (tryParseJson(json) ?? {}) as Partial<StartupReport>;
  if (typeof text !== "string") return { kind: "unknown" };
  return { kind: "startup", report: { text, isLoading: isLoading === true } };
}

function parseWork(text: string): PipeMessage {
  const { loop, phase, breadcrumb } = (tryParseJson(text) ?? {}) as Partial<LateWork>;
  const known = PHASES.find((one) => one === phase);
  if (typeof loop !== "string" || known === undefined || breadcrumb === undefined) {
    return { kind: "unknown" };
  }
  return { kind: "work", work: { loop, phase: known, breadcrumb } };
}

/** JSON replacer that converts bigints to strings. */
function plainNumber(_key: string, value: unknown): unknown {
  return typeof value === "bigint" ? value.toString() : value;
}

/** `systemctl status` shows the text on one line. */
const OUTAGE_CHARACTERS_MAX = 300;
const KIND_BY_LETTER: ReadonlyMap<
  string,
  Exclude<PipeMessage["kind"], "stall" | "alert" | "work" | "startup" | "outage">
> = new Map([
  ["b", "beat"],
  ["r", "ready"],
  ["d", "notReady"],
  ["p", "loaded"],
  ["h", "handedOver"],
  ["e", "endForeseen"],
  ["t", "startupTimedOut"],
]);
const LINE_MAX = 16_384;
const STALL = /^s ([0-9A-Za-z][0-9A-Za-z-]{0,127})$/;
