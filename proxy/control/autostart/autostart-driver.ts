/**
 * Runs autostart on the replica thread. On an edge, it requests that hosts start (wake) machines,
 * and responds when hosts poll for their machines' usage. On a host with a start hook it also runs
 * the `HostDriver`.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { restrictedHostOf } from "#model/rows/grants.ts";
import type { QueryEdge } from "../../table-builder/edge-query.ts";
import type { ActorId } from "#replica/types.ts";
import {
  AutostartClient,
  type ClientInput,
  type ClientOutput,
  type WakeRequest,
  type WakeResult,
  type WakeTarget,
} from "#routing/autostart/autostart-client.ts";
import type { AutostartMessage } from "#routing/autostart/autostart-message.ts";
import { attachCells, type SharedTablePlan } from "#routing/table/shared-table.ts";
import type { RestrictedHosts } from "../hosts/uplink/member/restricted-hosts.ts";
import { AutostartLink } from "./autostart-link.ts";
import { MachineLoop } from "#watchdog/machine-loop.ts";
import { HostDriver, type HostDriverOptions } from "./host-driver.ts";
import { hookOf } from "./machine-hook.ts";
import { applyWakeResult } from "./wake-results.ts";

interface AutostartDriverOptions extends HostDriverOptions {
  /**
   * The routing table's shared-memory counters. Null on a worker host, which has no routing table.
   */
  readonly cells: SharedTablePlan["cells"] | null;
  readonly queryTable: QueryEdge;
  /** Null on a restricted host. */
  readonly restrictedHosts: Pick<RestrictedHosts, "memberOf" | "forward" | "onAutostart"> | null;
}

type Poll = Extract<AutostartMessage, { kind: "poll" }>;

export class AutostartDriver {
  readonly #options: AutostartDriverOptions;
  readonly #link: AutostartLink;
  readonly #client: MachineLoop<ClientInput, ClientOutput>;
  readonly #cells: ReturnType<typeof attachCells> | null;
  readonly #host: HostDriver | null;
  /** Results that the previous process has yet to fetch, oldest first. */
  readonly #forwardedByMachine = new Map<string, { result: WakeResult; untilMs: number }>();
  #pendingQueries = 0;

  constructor(options: AutostartDriverOptions) {
    this.#options = options;
    const { replica, uplink, restrictedHosts } = options;
    const direct = uplink?.direct ?? replica.direct;
    this.#link = new AutostartLink({ actorId: replica.actorId, direct }, (...received) =>
      this.#receive(...received),
    );
    restrictedHosts?.onAutostart((edge, message) => this.#link.send(edge, message));
    this.#client = new MachineLoop(new AutostartClient(), (output) => this.#perform(output), {
      keepsAlive: false,
    });
    this.#cells = options.cells && attachCells(options.cells);
    this.#host = hookOf(options.config, "start") ? new HostDriver(options, this.#link) : null;
  }

  wake(request: WakeRequest): void {
    const host = this.#options.restrictedHosts?.memberOf(request.host) ?? request.host;
    this.#client.run({ ...request, host });
  }

  /**
   * Wakes a machine for a process that an upgrade has replaced. That process repeats the call until it
   * returns the host's response.
   */
  forwardWake({ machineId, appId, host }: WakeTarget): WakeResult | null {
    for (const [id, { untilMs }] of this.#forwardedByMachine) {
      if (untilMs > performance.now()) break;
      this.#forwardedByMachine.delete(id);
    }
    const result = this.#forwardedByMachine.get(machineId)?.result ?? null;
    if (result !== null) this.#forwardedByMachine.delete(machineId);
    else this.wake({ kind: "wake", machineId, appId, host, cell: FORWARDED, generation: 0 });
    return result;
  }

  stop(): void {
    this.#link.close();
    this.#client.stop();
    this.#host?.stop();
  }

  #receive(sender: ActorId, messages: readonly AutostartMessage[]): void {
    const polls: Poll[] = [];
    for (const message of messages) {
      const { kind, machineId } = message;
      if (kind === "poll") polls.push(message);
      else if (kind !== "wake" && kind !== "usage") {
        this.#client.run({ kind: "received", sender, message });
      } else if (!this.#deliver(sender, message) && kind === "wake") {
        this.#link.send(sender, { kind: "refused", machineId });
      }
    }
    if (polls.length > 0 && this.#pendingQueries < QUERIES_MAX)
      void this.#respondToPolls(sender, polls);
  }

  /** Passes an edge's message to the machine's host. Returns false if there is none here. */
  #deliver(edge: ActorId, message: AutostartMessage): boolean {
    const isRestricted = restrictedHostOf(message.machineId) !== null;
    if (isRestricted && this.#options.restrictedHosts?.forward(edge, message) === true) return true;
    this.#host?.receive(edge, message);
    return this.#host !== null;
  }

  /**
   * Responds to a host's usage polls. If that fails, the host polls again and stops no machine in
   * the meantime.
   */
  async #respondToPolls(host: ActorId, polls: readonly Poll[]): Promise<void> {
    const { queryTable, log } = this.#options;
    this.#pendingQueries += 1;
    try {
      const machineIds = polls.map(({ machineId }) => machineId);
      const usages = await queryTable({ kind: "usage", machineIds });
      for (const [at, { machineId, round }] of polls.entries()) {
        const usage = usages?.[at];
        if (usage) this.#link.send(host, { kind: "usage", machineId, round, ...usage });
      }
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      log.debug?.("poll-unanswered", errorText(error));
    } finally {
      this.#pendingQueries -= 1;
    }
  }

  #perform(output: ClientOutput): void {
    if (output.kind === "send") return this.#link.send(output.target, output.message);
    const { kind: result, machineId, cells } = output;
    this.#options.metrics.counter("patina_autostart_wakes_total", { result }).add();
    for (const [cell, generation] of cells) {
      if (cell === FORWARDED) {
        const untilMs = performance.now() + FORWARDED_RESULT_MS;
        this.#forwardedByMachine.set(machineId, { result, untilMs });
      } else if (this.#cells !== null) applyWakeResult(this.#cells, { cell, generation }, result);
    }
  }
}

/** Stands for a slot in the routing table of another process. */
const FORWARDED = -1;
/** Time after which the result of a forwarded request is out of date, because no request is waiting for it. */
const FORWARDED_RESULT_MS = 1_000;
/**
 * Maximum number of hosts' usage polls (datagrams) that may wait for the routing table's thread.
 */
const QUERIES_MAX = 256;
