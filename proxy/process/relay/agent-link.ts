/**
 * The relay process's end of its link to the agent. It represents the replica's thread on this process's
 * `ThreadBus`.
 */
import { CallChannel } from "#base/call-channel.ts";
import { PatinaError } from "#base/errors.ts";
import type { LogLevelCell } from "#base/logger.ts";
import type { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import { processConditions } from "#watchdog/process-conditions.ts";
import type { PatinaConfig } from "../../config/config.ts";
import {
  EDGES_LISTED,
  SERVICES_PUBLISHED,
  SERVICES_WANTED,
  UPLINK_ENTRANCE,
} from "../../relay/topics.ts";
import { PEER_SEEN, PEER_SUPERSEDED, PEERS_WANTED } from "../../removals/peer-topics.ts";
import { REMOVAL_ADDED } from "../../removals/removal-store.ts";
import { ThreadBus } from "../../threads/thread-bus.ts";
import {
  type FromRelay,
  type RelayReport,
  type ToRelay,
  UPLINK_WAIT_MS,
  type UplinkEntrance,
} from "./messages.ts";

/** Number of reports that counters can cause after a quiet period. Each one wakes the supervisor and the agent. */
const PROMPT_REPORTS_MAX = 16;

interface AgentLinkOptions {
  readonly config: PatinaConfig;
  readonly metrics: MetricSlots;
  readonly logLevel: LogLevelCell;
  readonly problems: () => RelayReport["problems"];
  readonly send: (message: FromRelay) => void;
}

export class AgentLink {
  readonly #options: AgentLinkOptions;
  readonly #bus: ThreadBus;
  readonly #listeners = BoundListeners.ofProcess();
  readonly #uplinkCalls: CallChannel<string, UplinkEntrance>;
  /** The value of each counter at the previous report, by the position of its series. */
  #reportedValues: readonly number[] = [];
  #reportedState = "";
  #promptReportsLeft = PROMPT_REPORTS_MAX;

  constructor(options: AgentLinkOptions) {
    const { config, send } = (this.#options = options);
    const createError = () => new PatinaError("EDGE_SILENT", "the agent did not respond");
    this.#uplinkCalls = new CallChannel({
      send: (id, ip) => send({ kind: "findUplink", id, ip }),
      timeout: { afterMs: UPLINK_WAIT_MS, createError },
    });
    this.#bus = new ThreadBus(config);
    this.#bus.subscribe(SERVICES_WANTED, () => send({ kind: "servicesWanted" }));
    this.#bus.subscribe(PEER_SEEN, (der) =>
      send({ kind: "peerSeen", certificate: Buffer.from(der).toString("base64") }),
    );
    this.#bus.serve(UPLINK_ENTRANCE, (ip) => this.#uplinkCalls.call(ip));
  }

  receive(message: ToRelay): void {
    switch (message.kind) {
      case "host":
        for (const place of message.listeners) this.#listeners?.add(place);
        this.#options.logLevel.set(message.logLevel);
        // The sender may be a new process.
        this.#reportedState = "";
        return this.report();
      case "services":
        return this.#bus.publish(SERVICES_PUBLISHED, {
          isComplete: message.isComplete,
          byMachine: new Map(message.byMachine),
        });
      case "edges":
        return this.#bus.publish(EDGES_LISTED, message);
      case "peerSuperseded":
        return this.#bus.publish(PEER_SUPERSEDED, message.fingerprint);
      case "peersWanted":
        return this.#bus.publish(PEERS_WANTED, null);
      case "removal":
        return this.#bus.publish(REMOVAL_ADDED, message);
      case "uplink":
        if (message.pid === process.pid) this.#uplinkCalls.resolve(message.id, message.entrance);
        return;
    }
  }

  /** Reports a changed counter immediately, unless the relay is busy. The periodic report then includes it. */
  reportSoon(): void {
    if (this.#promptReportsLeft === 0) return;
    this.#promptReportsLeft -= 1;
    this.report();
  }

  /** Sends the relay's state if it has changed. */
  report(): void {
    const { metrics, problems, send } = this.#options;
    const series = metrics
      .snapshot()
      .flatMap(({ declaration: { name, type }, series: all }) =>
        all.map(({ labels, value }) => ({ name, type, labels, value })),
      );
    const values = series.map(({ value }) => value);
    const state = {
      problems: problems(),
      listeners: this.#listeners?.list() ?? [],
      conditions: processConditions(),
    };
    const text = JSON.stringify([state, values]);
    if (text === this.#reportedState) {
      this.#promptReportsLeft = Math.min(this.#promptReportsLeft + 1, PROMPT_REPORTS_MAX);
      return;
    }
    const changes = series.map(({ name, type, labels, value }, at) => {
      const before = type === "counter" ? (this.#reportedValues[at] ?? 0) : 0;
      return { name, labels, value: value - before };
    });
    this.#reportedState = text;
    this.#reportedValues = values;
    send({ kind: "report", ...state, metrics: changes });
  }
}
