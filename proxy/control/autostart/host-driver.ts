/**
 * Drives `AutostartHost`. It watches this host's machines and the cluster's edges, and writes
 * machine states.
 *
 * The change stream is used only to learn which machine to reread. Reads and writes are serialized,
 * so the state machine never sees a row that is older than its own last write.
 */
import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { createPrng } from "#base/prng.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { Replica, StoredMachine } from "#replica/replica.ts";
import type { ActorId, RowChange } from "#replica/types.ts";
import {
  AutostartHost,
  type HostInput,
  type HostOutput,
} from "#routing/autostart/autostart-host.ts";
import type { AutostartMessage } from "#routing/autostart/autostart-message.ts";
import type { AutostartConfig } from "../../config/autostart-section.ts";
import { blockedNamesOf } from "../../removals/removal.ts";
import type { RemovalStore } from "../../removals/removal-store.ts";
import type { AutostartLink } from "./autostart-link.ts";
import { MachineLoop } from "#watchdog/machine-loop.ts";
import { hookOf } from "./machine-hook.ts";
import { runTask } from "./machine-tasks.ts";
import type { CheckRunner } from "../apps/checks/check-runner.ts";
import type { GoneHosts } from "../hosts/expiry/start-expiry.ts";
import type { Uplink } from "../hosts/uplink/agent/uplink.ts";

export interface HostDriverOptions {
  readonly config: AutostartConfig;
  readonly node: string;
  readonly replica: Replica;
  /**
   * On a restricted host, the connection that supplies the edges and carries the messages.
   * Otherwise null.
   */
  readonly uplink: Pick<Uplink, "direct" | "watchEdges"> | null;
  /** Null on a host without peers. */
  readonly expiry: GoneHosts | null;
  readonly watchRemovals: (onChange: () => void) => RemovalStore;
  readonly checks: Pick<CheckRunner, "checkPort" | "machineChanged">;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

export class HostDriver {
  readonly #options: HostDriverOptions;
  readonly #link: AutostartLink;
  readonly #loop: MachineLoop<HostInput, HostOutput>;
  readonly #changes: ReturnType<Replica["changes"]>;
  /**
   * IDs of this host's machines according to the change stream, which rejects rows written by a
   * replica that does not own them.
   */
  readonly #ownIds = new Set<string>();
  readonly #machineById = new Map<string, StoredMachine>();
  readonly #actorByEdge = new Map<string, ActorId>();
  /** The edges that a restricted host has received from its member. */
  #uplinkEdges: readonly (readonly [name: string, actorId: ActorId])[] = [];
  readonly #removals: RemovalStore;
  readonly #unread = new Set<string>();
  #storeWork = Promise.resolve();
  #hasCaughtUp = false;
  #isStopped = false;
  #warnedMs = -Infinity;

  constructor(options: HostDriverOptions, link: AutostartLink) {
    this.#options = options;
    this.#link = link;
    const core = new AutostartHost({
      canStop: hookOf(options.config, "stop") !== undefined,
      timeoutMs: options.config.timeout_ms,
      prng: createPrng(randomInt(2 ** 32)),
    });
    this.#loop = new MachineLoop(core, (output) => this.#perform(output));
    this.#removals = options.watchRemovals(() => this.#reportEdges());
    options.expiry?.onChange(() => this.#reportEdges());
    options.uplink?.watchEdges((edges) => {
      this.#uplinkEdges = edges;
      this.#reportEdges();
    });
    this.#changes = options.replica.changes({ from: null, tables: TABLES });
    this.#follow().catch((error: unknown) => {
      if (!isStoreClosed(error)) throw error;
    });
  }

  receive(sender: ActorId, message: AutostartMessage): void {
    const { kind, machineId } = message;
    const isLoading = !this.#hasCaughtUp && !this.#machineById.has(machineId);
    // The machine's row may be stale, which could make the state machine reject the start request.
    // Reply `starting`, and the edge will retry.
    if (kind === "wake" && (isLoading || this.#unread.has(machineId))) {
      this.#link.send(sender, { kind: "starting", machineId });
    } else if (kind === "wake" && this.#machineById.get(machineId)?.cordonedAtMs !== undefined) {
      // The edge may not have received the cordon yet.
      this.#link.send(sender, { kind: "refused", machineId });
    } else this.#run({ kind: "received", sender, message });
  }

  /**
   * Stops the driver. Running hooks continue, and the next agent resumes from the stored machine
   * states.
   */
  stop(): void {
    this.#isStopped = true;
    this.#loop.stop();
    this.#removals.close();
    // The change stream's message port would keep the thread alive.
    void this.#changes.return?.();
    this.#machineById.clear();
    this.#ownIds.clear();
  }

  async #follow(): Promise<void> {
    for await (const event of this.#changes) {
      if (this.#isStopped) return;
      if (event.kind === "rows") {
        for (const change of event.rows) this.#applyChange(change);
        if (!event.rows.some(({ table }) => table === "nodes")) continue;
      } else this.#hasCaughtUp = event.kind === "caughtUp";
      if (event.kind === "reset") {
        this.#actorByEdge.clear();
        for (const id of this.#machineById.keys()) this.#readSoon(id);
      }
      this.#reportEdges();
    }
  }

  /** Omits the edges that are removed or gone, which cannot respond to a poll and would block every stop. */
  #listEdges(): (readonly [name: string, actorId: ActorId])[] {
    const { expiry } = this.#options;
    const isRemovedByName = blockedNamesOf(this.#removals.all);
    return [...this.#actorByEdge, ...this.#uplinkEdges, ...(expiry?.unlistedEdges ?? [])].filter(
      ([name, actorId]) => isRemovedByName.get(name) !== true && expiry?.isGone(actorId) !== true,
    );
  }

  #reportEdges(): void {
    const edges = this.#listEdges().map(([, actorId]) => actorId);
    // Report no edges until caught up, so that a partial list is not mistaken for the complete one.
    this.#run({ kind: "edges", edges: this.#hasCaughtUp ? edges : [] });
  }

  #applyChange({ table, key, row, refusal }: RowChange): void {
    const id = String(key[0]);
    if (table === "nodes") {
      // A row that was rejected because its writer does not own it may still describe an edge. That
      // edge is listed without an actor ID, so it counts as unresponsive.
      if (refusal !== undefined) this.#actorByEdge.set(id, this.#actorByEdge.get(id) ?? "");
      else if (row?.["kind"] === "edge") this.#actorByEdge.set(id, String(row["actor_id"]));
      else this.#actorByEdge.delete(id);
      return;
    }
    if (table === "checks" && key[2] !== CORDON_CHECK.name) return;
    if (table === "machines") {
      if (row?.["node_id"] === this.#options.node && refusal === undefined) this.#ownIds.add(id);
      else this.#ownIds.delete(id);
    }
    if (this.#ownIds.has(id) || this.#machineById.has(id)) this.#readSoon(id);
  }

  #run(input: HostInput): void {
    if (!this.#isStopped) this.#loop.run(input);
  }

  #perform(output: HostOutput): void {
    switch (output.kind) {
      case "send":
        return this.#link.send(output.target, output.message);
      case "write":
        return this.#enqueue(() => this.#write(output));
      case "run": {
        const { machineId, task } = output;
        const machine = () => this.#machineById.get(machineId);
        return void runTask(task, { ...this.#options, machine }).then((result) =>
          this.#run({ kind: "finished", machineId, result }),
        );
      }
      case "exited": {
        const { machineId: machine, appId: app, isCrashLoop } = output;
        const { log } = this.#options;
        const effect = isCrashLoop
          ? "it keeps exiting, so its next start is delayed"
          : "starting it";
        const text = `machine ${machine} is no longer running; ${effect}`;
        return (isCrashLoop ? log.warn : log.info)?.("machine-exited", text, { machine, app });
      }
      case "stopCancelled":
        return this.#options.metrics.counter("patina_autostart_cancelled_stops_total").add();
      case "silentEdges":
        return this.#warnUnresponsiveEdges(output.edges);
    }
  }

  #warnUnresponsiveEdges(actors: readonly ActorId[]): void {
    const { log, metrics } = this.#options;
    metrics.counter("patina_autostart_unanswered_polls_total").add();
    if (actors.length === 0 || performance.now() - this.#warnedMs < WARN_PERIOD_MS) return;
    this.#warnedMs = performance.now();
    const edges = this.#listEdges().flatMap(([id, actor]) => (actors.includes(actor) ? id : []));
    const text =
      "idle machines are not being stopped, because these edges do not respond to usage" +
      " polls; an edge that is down is ignored after replica.gone_after_secs, and one that is up" +
      " may need an upgrade";
    log.warn?.("autostop-blocked", text, { edges });
  }

  #readSoon(machineId: string): void {
    if (this.#unread.has(machineId)) return;
    this.#unread.add(machineId);
    this.#enqueue(() => {
      this.#unread.delete(machineId);
      return this.#read(machineId, "changed");
    });
  }

  async #write({ machineId, state, from }: Extract<HostOutput, { kind: "write" }>): Promise<void> {
    const { replica, checks, node } = this.#options;
    const params = [state, BigInt(Date.now()), machineId, node, JSON.stringify(from)];
    while (!(await replica.publish([{ sql: UPDATE, params }]))) {
      await sleep(RETRY_MS);
      if (this.#isStopped) return;
    }
    // Do not refresh the health checks while a machine is about to stop. The stop may be cancelled,
    // and the checks must still be passing then.
    if (state !== "autostopping") checks.machineChanged(machineId);
    await this.#read(machineId, "written");
  }

  async #read(machineId: string, kind: "changed" | "written"): Promise<void> {
    const stored = await this.#options.replica.readMachine(machineId);
    const own =
      stored?.nodeId === this.#options.node && this.#ownIds.has(machineId) ? stored : null;
    if (own === null) this.#machineById.delete(machineId);
    else this.#machineById.set(machineId, own);
    const { appId = "", state = "", updatedAtMs: updatedAt = 0 } = own ?? {};
    this.#run({ kind, machineId, appId, state, updatedAt });
  }

  /** Serializes work on the store. The queue holds at most one read and one write per machine. */
  #enqueue(work: () => Promise<void>): void {
    this.#storeWork = this.#storeWork.then(async () => {
      while (!this.#isStopped) {
        try {
          return await work();
        } catch (error) {
          if (isStoreClosed(error)) return;
          if (!(error instanceof PatinaError)) throw error;
          this.#options.log.warn?.(
            "autostart-store-failed",
            `a database operation for autostart failed and will be retried: ${errorText(error)}`,
          );
          await sleep(RETRY_MS);
        }
      }
    });
  }
}

/**
 * `updated_at` increases with every write, even if the clock goes back, so it distinguishes
 * consecutive stops.
 */
const UPDATE =
  "UPDATE patina_machines SET state = ?, updated_at = max(updated_at + 1, ?)" +
  " WHERE id = ? AND node_id = ? AND state IN (SELECT value FROM json_each(?))";
const TABLES = ["nodes", "machines", "services", "checks"];
const RETRY_MS = 1_000;
const WARN_PERIOD_MS = 600_000;
