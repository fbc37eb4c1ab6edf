/**
 * The main thread's link to the relay processes, which the supervisor runs. It represents them on this
 * process's `ThreadBus`, and publishes their metrics and conditions.
 */
import { clearCondition, setCondition } from "#model/conditions/conditions.ts";
import { type ConditionCode, CONDITIONS } from "#model/conditions/declarations.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { LEVELS, type Logger, type LogLevel, type LogLevelCell } from "#base/logger.ts";
import type { MetricLabels, MetricSlots, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import type { RelayNotice } from "#watchdog/relay-messages.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { RELAY_METRICS } from "../../relay/host/metrics.ts";
import {
  EDGES_LISTED,
  RELAY_LISTENING,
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

interface RelayProcessHandleOptions {
  readonly config: PatinaConfig;
  readonly log: Logger;
  readonly logLevel: LogLevelCell;
  readonly metrics: MetricSlots;
  /** The bank of `metrics` that receives the relays' values. */
  readonly bank: number;
  readonly send: (message: ToRelay) => void;
}

export class RelayProcessHandle {
  readonly #options: RelayProcessHandleOptions;
  readonly #bus: ThreadBus;
  readonly #writer: MetricWriter;
  readonly #listeners = BoundListeners.ofProcess();
  readonly #findUplink: (ip: string) => Promise<UplinkEntrance>;
  readonly #started = Promise.withResolvers<readonly string[]>();
  /** The last metrics of each relay process, including the retired ones. */
  readonly #metricsByPid = new Map<number, RelayReport["metrics"]>();
  #conditions: RelayReport["conditions"] = [];
  #isListening = false;
  #sentLogLevel: number;

  constructor(options: RelayProcessHandleOptions) {
    const { config, metrics, bank, logLevel, send } = (this.#options = options);
    this.#writer = metrics.writer(bank);
    this.#sentLogLevel = logLevel.index;
    const bus = (this.#bus = new ThreadBus(config));
    this.#findUplink = bus.caller(UPLINK_ENTRANCE, UPLINK_WAIT_MS);
    bus.subscribe(SERVICES_PUBLISHED, ({ isComplete, byMachine }) => {
      // The relay must know which ports are Patina's own before it connects to a service.
      if (isComplete) this.#sendHost();
      send({ kind: "services", isComplete, byMachine: [...byMachine] });
    });
    bus.subscribe(EDGES_LISTED, (list) => send({ kind: "edges", ...list }));
    bus.subscribe(PEER_SUPERSEDED, (fingerprint) => send({ kind: "peerSuperseded", fingerprint }));
    bus.subscribe(PEERS_WANTED, () => send({ kind: "peersWanted" }));
    bus.subscribe(REMOVAL_ADDED, (removal) => send({ kind: "removal", ...removal }));
    void this.#listeners?.follow(0, () => this.#sendHost(), new AbortController().signal);
  }

  /** Resolves when this process's relay has first tried to listen, or has exited. */
  get started(): Promise<unknown> {
    return this.#started.promise;
  }

  /** Rejects unless the relay listens, so that an upgrade never replaces a working relay with a broken one. */
  async takeOver(): Promise<void> {
    const problems = await this.#started.promise;
    if (problems.length > 0) throw new PatinaError("LISTEN_FAILED", problems.join("; "));
  }

  receive(notice: RelayNotice): void {
    const { pid, isOwn } = notice;
    if (notice.kind === "forward") return this.#onMessage(notice.body as FromRelay, notice);
    if (notice.kind !== "exited") return;
    this.#metricsByPid.delete(pid);
    this.#sumGauges();
    if (!isOwn) return;
    this.#showConditions([]);
    this.#started.resolve([notice.reason]);
  }

  #onMessage(message: FromRelay, { pid, isOwn }: RelayNotice): void {
    const { log, logLevel, send } = this.#options;
    switch (message.kind) {
      case "servicesWanted":
        return this.#bus.publish(SERVICES_WANTED, null);
      case "peerSeen":
        return this.#bus.publish(PEER_SEEN, Buffer.from(message.certificate, "base64"));
      case "findUplink":
        return void this.#findUplink(message.ip).then(
          (entrance) => send({ kind: "uplink", pid, id: message.id, entrance }),
          // The relay's call times out too, unless the other process of an upgrade responds.
          (error: unknown) => log.debug?.("uplink-connection-failed", errorText(error)),
        );
      case "report":
        if (logLevel.index !== this.#sentLogLevel) this.#sendHost();
        this.#addMetrics(pid, message.metrics);
        if (isOwn) this.#onOwnReport(message);
        return;
    }
  }

  #onOwnReport({ problems, listeners, conditions }: RelayReport): void {
    for (const place of listeners) this.#listeners?.add(place);
    this.#showConditions(conditions);
    if (problems === null) return;
    this.#started.resolve(problems);
    if (problems.length > 0 || this.#isListening) return;
    this.#isListening = true;
    this.#bus.serve(RELAY_LISTENING, () => null);
  }

  #sendHost(): void {
    const { logLevel, send } = this.#options;
    this.#sentLogLevel = logLevel.index;
    const listeners = this.#listeners?.list() ?? [];
    send({ kind: "host", listeners, logLevel: LEVELS[logLevel.index] as LogLevel });
  }

  #showConditions(reported: RelayReport["conditions"]): void {
    const { log } = this.#options;
    const conditions = reported.filter(({ code }) => Object.hasOwn(CONDITIONS, code));
    const has = (code: ConditionCode, subject: string): boolean =>
      conditions.some(
        (one) => one.code === code && one.instances.some((it) => it.subject === subject),
      );
    for (const { code, instances } of this.#conditions) {
      for (const { subject } of instances)
        if (!has(code, subject)) clearCondition(log, code, subject);
    }
    for (const { code, instances } of (this.#conditions = conditions)) {
      const field = CONDITIONS[code].subject;
      for (const { subject, message } of instances)
        setCondition(log, code, message, field === undefined ? {} : { [field]: subject });
    }
  }

  #addMetrics(pid: number, metrics: RelayReport["metrics"]): void {
    this.#metricsByPid.set(pid, metrics);
    this.#sumGauges();
    for (const { name, labels } of this.#seriesOf("counter"))
      this.#writer.counter(name, labels).add(valueOf(metrics, name, labels));
  }

  #sumGauges(): void {
    for (const { name, labels } of this.#seriesOf("gauge")) {
      const values = this.#metricsByPid.values().map((one) => valueOf(one, name, labels));
      this.#writer.gauge(name, labels).set(values.reduce((sum, value) => sum + value, 0));
    }
  }

  /** Returns the series that this version declares. A relay of another version may have others. */
  #seriesOf(type: "counter" | "gauge"): { name: string; labels: MetricLabels }[] {
    return RELAY_METRICS.filter((one) => one.type === type).flatMap(({ name }) =>
      this.#options.metrics.read(name).series.map(({ labels }) => ({ name, labels })),
    );
  }
}

function valueOf(metrics: RelayReport["metrics"], name: string, labels: MetricLabels): number {
  const key = JSON.stringify(labels);
  return metrics.find((one) => one.name === name && JSON.stringify(one.labels) === key)?.value ?? 0;
}
