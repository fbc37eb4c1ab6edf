/**
 * Connects the hosts of a fleet by direct messages, using the production messenger, and counts
 * what is sent. Every host also runs the freshness probes, as it does in production.
 */
import { Freshness, type FreshnessInput } from "#replica/core/freshness/freshness.ts";
import { decodeHeartbeat, encodeHeartbeat } from "#replica/core/freshness/heartbeat.ts";
import { DirectMessenger } from "#replica/driver/direct-messenger.ts";
import type { Address, DirectMessages } from "#replica/types.ts";
import type { Fleet, FleetHost } from "./fleet.ts";

/** Datagrams and their bytes, without the headers of QUIC, UDP and IP. */
export interface Sent {
  datagrams: number;
  bytes: number;
}

export class DirectLinks {
  /** Hosts that have considered their data stale at any time. */
  readonly stale = new Set<FleetHost>();
  readonly #fleet: Fleet;
  readonly #messengers = new Map<Address, DirectMessenger>();
  readonly #bytesByHost = new Map<FleetHost, number>();
  readonly #sentByTopic = new Map<string, Sent>();
  /** The counters of the topic that is being sent. */
  #sending: Sent = { datagrams: 0, bytes: 0 };

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
    for (const host of fleet.hosts) this.#connect(host);
    for (const host of fleet.hosts) this.#probeFreshness(host);
  }

  of({ driver }: FleetHost): DirectMessages {
    const messenger = this.#messengers.get(driver.address)!;
    return {
      members: () => messenger.members(),
      listen: (topic, handler) => messenger.listen(topic, handler),
      send: (target, topic, payload) => {
        this.#sending = this.sentOn(topic);
        return messenger.send(target, topic, payload);
      },
    };
  }

  bytesSentBy(host: FleetHost): number {
    return this.#bytesByHost.get(host) ?? 0;
  }

  /** Returns the live counters of a topic, for all hosts together. */
  sentOn(topic: string): Sent {
    return this.#sentByTopic.getOrInsertComputed(topic, () => ({ datagrams: 0, bytes: 0 }));
  }

  #connect(host: FleetHost): void {
    const { address: source, core } = host.driver;
    const messenger = new DirectMessenger(core.swim, (target, bytes) => {
      this.#bytesByHost.set(host, this.bytesSentBy(host) + bytes.length);
      this.#sending.datagrams += 1;
      this.#sending.bytes += bytes.length;
      this.#fleet.network.sendDatagram({ source, target }, () => {
        if (!this.#messengers.get(target)!.receive(bytes, null)) throw new Error("bad datagram");
      });
    });
    this.#messengers.set(source, messenger);
  }

  /** Does the work of `replica/driver/monitors/freshness-watch.ts` in virtual time. */
  #probeFreshness(host: FleetHost): void {
    const { queue, prng } = this.#fleet;
    const { driver, isEdge } = host;
    const direct = this.of(host);
    const freshness = new Freshness({ isEdge, ...READINESS }, driver.core, queue.nowMs);
    const run = (input: FreshnessInput): void => {
      freshness.handle(input, queue.nowMs);
      for (const output of freshness.drain()) {
        if (output.kind === "send") {
          direct.send(output.target, TOPIC, encodeHeartbeat(output.heartbeat));
        } else if (output.kind === "sync") {
          driver.put({ kind: "syncClient", input: { kind: "hint" } });
        } else if (output.staleness !== null) this.stale.add(host);
      }
    };
    direct.listen(TOPIC, (source, payload) => {
      run({ kind: "received", source, heartbeat: decodeHeartbeat(payload)! });
    });
    run({ kind: "available", isAvailable: true });
    const tick = (): void => {
      if (driver.isStopped) return;
      run({ kind: "tick", swimSilentSinceMs: null });
      queue.at(freshness.deadlineMs(), tick);
    };
    // A worker host's tick sends nothing.
    if (isEdge) queue.after(prng.next() * 3_000, tick);
  }
}

const TOPIC = "heartbeat";
/** The defaults of the `[readiness]` settings. */
const READINESS = { budgetMs: 30_000, minReadyPercent: 33, aloneLimitMs: 600_000 };
