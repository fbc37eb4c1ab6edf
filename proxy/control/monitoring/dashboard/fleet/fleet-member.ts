/**
 * The part of the dashboard's backend that always runs on an edge's replica thread. It samples the
 * edge's traffic and listens for other edges. The remaining code is loaded when a dashboard is first
 * opened anywhere in the fleet.
 */
import { errorText } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import type { DashboardBackend } from "../dashboard-backend.ts";
import type { Replica } from "#replica/replica.ts";
import { ThreadBus } from "#proxy/threads/thread-bus.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { Problem } from "../../../problem.ts";
import { REGION_FLOWS } from "#proxy/data-plane/region-flows.ts";
import type { Peer } from "./report-exchange.ts";
import { STEP_MS, TrafficSampler } from "./traffic-sampler.ts";
import type { EdgeParts, FleetMemberOptions } from "./edge-parts.ts";
import { FLEET_SEND, FLEET_RECEIVED, QUERY_GLOBAL } from "./topics.ts";

export class FleetMember {
  readonly #parts: EdgeParts;
  readonly #stopListening: () => void;
  readonly #load = lazyImport(async () => {
    const { EdgeBackend } = await import("./edge-backend.ts");
    return new EdgeBackend(this.#parts);
  });
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(options: FleetMemberOptions) {
    const { direct } = options.replica;
    const sampler = new TrafficSampler(options.metrics, Date.now());
    const bus = new ThreadBus(options.config);
    const send: EdgeParts["send"] = ({ cluster, actorId }, payload) => {
      if (this.#isStopped) return;
      if (cluster === "regional") direct.send(actorId, TOPIC, payload);
      else bus.publish(FLEET_SEND, { peer: actorId, payload });
    };
    this.#parts = { ...options, sampler, bus, send };
    bus.subscribe(REGION_FLOWS, (counts) => sampler.countFlows(counts));
    bus.subscribe(FLEET_RECEIVED, ({ peer, payload }) => {
      this.#receive({ cluster: "global", actorId: peer }, payload);
    });
    this.#stopListening = direct.listen(TOPIC, (actorId, payload) => {
      this.#receive({ cluster: "regional", actorId }, Uint8Array.from(payload));
    });
    this.#scheduleSample();
  }

  backend(): Promise<DashboardBackend> {
    return this.#load();
  }

  /** Returns the problems of sources and app settings in the other regions' clusters. */
  async problemsElsewhere(): Promise<readonly Problem[]> {
    return await (await this.#load()).problemsElsewhere();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#stopListening();
    this.#parts.bus.close();
  }

  #receive(peer: Peer, payload: Uint8Array): void {
    this.#load()
      .then((backend) => backend.exchange.receive(peer, payload))
      .catch((error: unknown) => {
        const text = `cannot report to another edge's dashboard: ${errorText(error)}`;
        this.#parts.log.debug?.("fleet-report-failed", text);
      });
  }

  #scheduleSample(): void {
    const sample = (): void => {
      this.#parts.sampler.sample(Date.now());
      this.#scheduleSample();
    };
    this.#timer = setTimeout(sample, STEP_MS - (Date.now() % STEP_MS)).unref();
  }
}

/**
 * Lets the regional replica's thread use the global replica's direct messages and database. Call it on
 * the global replica's thread. Returns a function that stops it.
 */
export function relayForGlobalCluster(
  config: PatinaConfig,
  replica: Pick<Replica, "direct" | "query">,
): () => void {
  const bus = new ThreadBus(config);
  bus.subscribe(FLEET_SEND, ({ peer, payload }) => void replica.direct.send(peer, TOPIC, payload));
  bus.serve(QUERY_GLOBAL, (statement) => replica.query(statement));
  const stopListening = replica.direct.listen(TOPIC, (peer, payload) => {
    // The payload is a view, and a message would carry all of its buffer.
    bus.publish(FLEET_RECEIVED, { peer, payload: Uint8Array.from(payload) });
  });
  return () => {
    stopListening();
    bus.close();
  };
}

const TOPIC = "fleet";
