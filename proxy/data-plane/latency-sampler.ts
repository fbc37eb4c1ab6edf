/**
 * Samples one thread's response latencies for each app, from which the control plane finds slow apps. A latency
 * lasts from the end of the request to the first byte of the response's body, so neither a slow visitor nor a
 * long download adds to it. Most responses of a busy app cost one map lookup and one addition.
 */
import type { AttemptFacts } from "#routing/pick/attempt-facts.ts";
import { eventTopic } from "../threads/thread-bus.ts";

export interface LatencySample {
  /** The result of `endpointOf`. */
  readonly endpoint: number;
  readonly latencyMs: number;
}

/** An even sample of a thread's latencies since its last message, by app and in the order of arrival. */
export const APP_LATENCIES = eventTopic<SamplesByApp>("app-latencies");
export type SamplesByApp = ReadonlyMap<
  string,
  { readonly samples: readonly LatencySample[]; readonly unanswered?: Unanswered }
>;

/** The requests that clients have abandoned while a machine seemed to hang, and the latest such machine. */
export interface Unanswered {
  readonly count: number;
  readonly machine: string;
}

interface SampledApp {
  samples: LatencySample[];
  unanswered?: Unanswered;
  responses: number;
  /** Number of responses that each sample stands for. It is a power of two. */
  stride: number;
}

export class LatencySampler {
  readonly #send: (samples: SamplesByApp) => void;
  readonly #apps = new Map<string, SampledApp>();

  /** `send` is called every few seconds while there are samples, and must copy its argument. */
  constructor(send: (samples: SamplesByApp) => void) {
    this.#send = send;
  }

  add(appId: string, facts: Pick<AttemptFacts, "endpoint" | "latencyMs">): void {
    const app = this.#apps.get(appId) ?? this.#addApp(appId);
    if (app !== undefined && (app.responses++ & (app.stride - 1)) === 0) store(app, facts);
  }

  addUnanswered(appId: string, machine: string): void {
    const app = this.#apps.get(appId) ?? this.#addApp(appId);
    if (app !== undefined) app.unanswered = { count: (app.unanswered?.count ?? 0) + 1, machine };
  }

  #addApp(appId: string): SampledApp | undefined {
    if (this.#apps.size >= APPS_MAX) return undefined;
    if (this.#apps.size === 0) setTimeout(() => this.#flush(), PERIOD_MS).unref();
    return this.#apps.getOrInsert(appId, { samples: [], responses: 0, stride: 1 });
  }

  #flush(): void {
    this.#send(this.#apps);
    this.#apps.clear();
  }
}

function store(app: SampledApp, { endpoint, latencyMs }: LatencySample): void {
  app.samples.push({ endpoint, latencyMs });
  if (app.samples.length <= SAMPLES_MAX) return;
  app.samples = app.samples.filter((_sample, at) => at % 2 === 0);
  app.stride *= 2;
}

const PERIOD_MS = 2_000;
const SAMPLES_MAX = 32;
/** The first apps of each period are sampled, and they tend to be the busiest. */
const APPS_MAX = 250;
