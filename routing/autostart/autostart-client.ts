/**
 * The edge side of autostart (starting machines on demand). It sends wake requests to the hosts
 * that run the machines, and retries until they respond. A host that never responds, such as one
 * running an older version, is treated as having refused.
 */
import type { StateMachine } from "#base/state-machine.ts";
import type { ActorId } from "#replica/types.ts";
import type { AutostartMessage, Send } from "./autostart-message.ts";

/**
 * A proxy thread's request to start a machine. The thread repeats it for as long as requests are
 * waiting.
 */
export interface WakeRequest {
  readonly kind: "wake";
  readonly machineId: string;
  readonly appId: string;
  readonly host: ActorId;
  /** Shared-memory slot of the service that requests are waiting for. */
  readonly cell: number;
  /** Current version of that slot. */
  readonly generation: number;
}

export type WakeTarget = Pick<WakeRequest, "machineId" | "appId" | "host">;

/** A host's final response to a wake request, or `silent` if there was none. */
export type WakeResult = "ready" | "refused" | "silent";

/** The slots of a machine's wake requests, each with its latest version. */
type GenerationByCell = Map<number, number>;

export type ClientInput =
  | WakeRequest
  | { readonly kind: "received"; readonly sender: ActorId; readonly message: AutostartMessage }
  | { readonly kind: "tick" };

export type ClientOutput =
  | Send
  | { readonly kind: WakeResult; readonly machineId: string; readonly cells: GenerationByCell };

interface PendingWake {
  readonly appId: string;
  readonly host: ActorId;
  readonly cells: GenerationByCell;
  /** Time at which the first wake request since the last response was sent. */
  requestedMs: number;
  isAnswered: boolean;
}

export class AutostartClient implements StateMachine<ClientInput, ClientOutput> {
  readonly #wakeByMachine = new Map<string, PendingWake>();
  readonly #countByApp = new Map<string, number>();
  readonly #outbox: ClientOutput[] = [];
  #dueMs = Infinity;

  handle(input: ClientInput, nowMs: number): void {
    if (input.kind === "wake") this.#ask(input, nowMs);
    else if (input.kind === "received") this.#receive(input.sender, input.message);
    else if (nowMs >= this.#dueMs) this.#tick(nowMs);
  }

  drain(): ClientOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#dueMs;
  }

  #ask({ machineId, appId, host, cell, generation }: WakeRequest, nowMs: number): void {
    const before = this.#wakeByMachine.get(machineId);
    const isFull =
      this.#wakeByMachine.size >= PENDING_MAX ||
      (this.#countByApp.get(appId) ?? 0) >= APP_PENDING_MAX;
    if (before === undefined && isFull) return;
    const cells = (before?.cells ?? new Map<number, number>()).set(cell, generation);
    if (before?.host === host && !before.isAnswered) return;
    this.#remove(machineId);
    this.#countByApp.set(appId, (this.#countByApp.get(appId) ?? 0) + 1);
    this.#wakeByMachine.set(machineId, {
      appId,
      host,
      cells,
      requestedMs: nowMs,
      isAnswered: false,
    });
    this.#send(host, machineId);
    this.#dueMs = Math.min(this.#dueMs, nowMs + RESEND_MS);
  }

  #receive(sender: ActorId, { kind, machineId }: AutostartMessage): void {
    const wake = this.#wakeByMachine.get(machineId);
    if (wake?.host !== sender) return;
    if (kind === "starting") wake.isAnswered = true;
    if (kind !== "ready" && kind !== "refused") return;
    this.#remove(machineId);
    this.#outbox.push({ kind, machineId, cells: wake.cells });
  }

  #tick(nowMs: number): void {
    for (const [machineId, { host, cells, requestedMs, isAnswered }] of this.#wakeByMachine) {
      const isOver = nowMs - requestedMs >= RESPONSE_TIMEOUT_MS;
      if (isOver) this.#remove(machineId);
      if (isAnswered) continue;
      if (isOver) this.#outbox.push({ kind: "silent", machineId, cells });
      else this.#send(host, machineId);
    }
    this.#dueMs = this.#wakeByMachine.size === 0 ? Infinity : nowMs + RESEND_MS;
  }

  #remove(machineId: string): void {
    const wake = this.#wakeByMachine.get(machineId);
    if (wake === undefined) return;
    this.#wakeByMachine.delete(machineId);
    const left = (this.#countByApp.get(wake.appId) ?? 0) - 1;
    if (left > 0) this.#countByApp.set(wake.appId, left);
    else this.#countByApp.delete(wake.appId);
  }

  #send(target: ActorId, machineId: string): void {
    this.#outbox.push({ kind: "send", target, message: { kind: "wake", machineId } });
  }
}

const RESEND_MS = 100;
/**
 * Time to wait for a host's response. It allows for an intercontinental handshake or a restart of
 * the host's `patina agent` process.
 */
const RESPONSE_TIMEOUT_MS = 3_000;
/** Maximum number of pending wake requests, which limits the work per tick. */
const PENDING_MAX = 4_096;
/**
 * Maximum number of pending wake requests per app, because an app can target any number of its
 * machines with `fly-replay`.
 */
const APP_PENDING_MAX = 128;
