/**
 * Predicts what this edge would do with a request, for `patina explain`. It runs the request once as it is,
 * and then once for each way through the traffic splits, to find all destinations and their shares.
 */
import { setImmediate } from "node:timers/promises";
import { normaliseHost } from "#base/net/host-port.ts";
import { serialQueue } from "#base/serial-task.ts";
import { DESTINATIONS_MAX } from "#routing/rules/rule-settings.ts";
import type { ConnectionSink, ListenerEngine } from "../../listeners/types.ts";
import { connect, type DryConnection, type Entrance } from "./dry-connection.ts";
import { DryEngine, type DryResult } from "./dry-engine.ts";
import type { PlannedDestination, PlanQuery, RequestPlan } from "./request-plan.ts";
import type { Balancer } from "./upstream-stand-in.ts";

export interface PlannerOptions extends Entrance, Pick<Balancer, "waker"> {
  readonly engine: ListenerEngine;
}

export class RequestPlanner {
  readonly #options: PlannerOptions;
  readonly #sinks: Readonly<Record<"http" | "https", ConnectionSink>>;
  readonly #engine: DryEngine;
  readonly #enqueue = serialQueue();

  constructor(options: PlannerOptions) {
    const { config, engine, waker } = (this.#options = options);
    const httpsPort = config.proxy.tls.public_port;
    this.#sinks = {
      http: engine.acceptFrom({ proto: "http", httpsPort }),
      https: engine.acceptFrom({ proto: "https", httpsPort }),
    };
    this.#engine = new DryEngine({ parts: this.#sinks.http.share.parts, waker });
  }

  async plan(query: PlanQuery): Promise<RequestPlan> {
    const connection = await connect(this.#options, this.#sinks, query);
    const { host, scheme, failure } = connection;
    const run = (isAdmitted: boolean, choices: readonly number[]): Promise<DryResult> =>
      this.#run(connection, query, { isAdmitted, choices });
    const exact = await run(false, []);
    const first = await run(true, []);
    const all = [first];
    let choices = nextChoices([], first);
    while (choices !== null && all.length < RUNS_MAX) {
      const result = await run(true, choices);
      all.push(result);
      choices = nextChoices(choices, result);
    }
    const app = this.#options.table.routeOf(host)?.appId ?? null;
    const blockList = failure?.filter
      ? [{ app: app ?? "", name: failure.filter, effect: "closes this client's connections" }]
      : null;
    const { rule, rejections, authRoute } = first.trace;
    return {
      host,
      hostname: this.#options.table.hostnameOf(normaliseHost(host)),
      scheme,
      outcome: failure === null ? exact.outcome : { ...failure, app },
      filters: blockList ?? exact.trace.effects,
      response: exact.response,
      rule,
      target: exact.target || first.target || query.request.target,
      destinations: app === null ? [] : destinationsOf(all, app),
      admitted: { outcome: first.outcome, rejections, authRoute },
    };
  }

  /** Gives each run its own event-loop iteration, so that real requests wait for one run at most. */
  #run(
    { request }: DryConnection,
    query: PlanQuery,
    options: { readonly isAdmitted: boolean; readonly choices: readonly number[] },
  ): Promise<DryResult> {
    const isClientAssumed = query.request.clientAddress === "";
    return this.#enqueue(async () => {
      await setImmediate();
      return await this.#engine.run(request, { ...options, isClientAssumed });
    });
  }
}

/** Returns the choices that follow those of a run in depth-first order, or null after the last ones. */
function nextChoices(choices: readonly number[], { trace }: DryResult): number[] | null {
  const made = trace.optionCounts.map((_count, at) => choices[at] ?? 0);
  const at = made.findLastIndex((option, index) => option + 1 < (trace.optionCounts[index] ?? 0));
  return at < 0 ? null : [...made.slice(0, at), (made[at] as number) + 1];
}

function destinationsOf(results: readonly DryResult[], hostApp: string): PlannedDestination[] {
  const ofHost = {
    app: hostApp,
    service: "",
    version: "",
    excludedVersions: [],
    isForbidden: false,
  };
  return results
    .filter(({ trace }) => trace.destination !== null || trace.stop === null)
    .map(({ trace }) => ({ ...(trace.destination ?? ofHost), share: trace.share }))
    .toSorted((one, other) => other.share - one.share);
}

/** A rule's split can lead to an app's split, which is the last one. */
const RUNS_MAX = DESTINATIONS_MAX ** 2;
