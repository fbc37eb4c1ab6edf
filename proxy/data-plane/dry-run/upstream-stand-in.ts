/**
 * The last filter of a dry run. It asks the real router for an upstream and responds in its place, so no
 * request of a dry run enters a queue or opens a connection.
 */
import type { SettingReaders } from "#model/settings/settings-schema.ts";
import type { EngineParts } from "../../exchange/engine-parts.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import { CONTINUE, type FilterDefinition, type Verdict } from "../../exchange/filter.ts";
import type { RequestRecord } from "../../exchange/request/request-record.ts";
import type { FilteredRequest } from "../../exchange/views/request-view.ts";
import type { NoPickCode, Upstream } from "../../upstream/types.ts";
import type { WakingPicker } from "../waking-picker.ts";
import type { FilterTrace } from "./filter-trace.ts";
import { type Outcome, outcomeOf } from "./request-plan.ts";

export interface Balancer {
  /** The parts of the real engine. */
  readonly parts: EngineParts;
  readonly waker: Pick<WakingPicker, "findAwaited">;
}

export function upstreamStandIn(
  balancer: Balancer,
  currentTrace: () => FilterTrace,
): FilterDefinition<SettingReaders> {
  return {
    name: "load balancing",
    settings: {},
    onInvalid: "ignore",
    filtersTcp: true,
    compile: () => ({
      onRequest: (request) => standIn(request as FilteredRequest, balancer, currentTrace()),
    }),
  };
}

function standIn(request: FilteredRequest, balancer: Balancer, trace: FilterTrace): Verdict {
  const { app, record } = request;
  // The pipeline rejects such a request after the last filter.
  if (record.isTooLarge(request.bodyBytes)) return CONTINUE;
  if (request.isSubrequest) trace.authRoute = record.route;
  if (balancer.parts.shedder.sheds(app))
    trace.assume("load", `this edge is overloaded, and rejects some requests of ${app} with 503`);
  const found = predictPick(record, balancer, trace);
  if (typeof found === "string") {
    trace.stop = null;
    return request.fail(PROXY_ERRORS[found]);
  }
  if (!request.isSubrequest) trace.forwarded = { ...found, app };
  else {
    const text = `the auth app ${app} decides, and explain assumes that it admits the request`;
    trace.assume("auth_server", text);
  }
  return request.reply({ status: 200 });
}

function predictPick(
  record: RequestRecord,
  { parts, waker }: Balancer,
  trace: FilterTrace,
): Outcome | NoPickCode | "ROUTE_QUEUE_TIMEOUT" {
  const { router } = parts.settings;
  const noun = record.isTcp ? "connection" : "request";
  record.isDryRun = true;
  // The router reuses its result.
  const pick = { ...router.pick(record) };
  const awaited = record.policy.startsMachines ? waker.findAwaited(record, pick) : null;
  if (awaited !== null) {
    const { machineId: machine, region } = awaited;
    trace.assume("health", `the machine ${machine} must start within ${record.policy.wakeMs} ms`);
    const summary = `the edge starts the machine ${machine} in ${region}, and forwards the ${noun} to it`;
    return outcomeOf({ kind: "machine", summary, machine, region });
  }
  if (pick.kind === "none") {
    if (pick.code !== "ROUTE_ALL_FULL") return pick.code;
    const text = `all machines are at their hard limit, and the ${noun} waits up to ${record.policy.queueMs} ms for one of them`;
    trace.assume("load", text);
    return "ROUTE_QUEUE_TIMEOUT";
  }
  const { upstream, reason } = pick;
  if (reason === "lastResort")
    trace.assume(
      "health",
      `no machine is healthy, so the connection to ${upstream.machineId} may fail`,
    );
  if (!record.isSubrequest && router.findHealthy(record, [upstream.key]) !== null)
    trace.assume("load", `load balancing may choose another machine for the ${noun}`);
  return forwardedTo(upstream, noun, trace);
}

function forwardedTo(upstream: Upstream, noun: string, trace: FilterTrace): Outcome {
  const { machineId: machine, region, isGateway } = upstream;
  const start = `the edge forwards the ${noun} to the`;
  if (!isGateway) {
    const summary = `${start} machine ${machine}${region === "" ? "" : ` in ${region}`}`;
    return outcomeOf({ kind: "machine", summary, machine, region });
  }
  trace.assume("other_region", `an edge in ${region} chooses the machine; run explain there`);
  return outcomeOf({ kind: "region", summary: `${start} region ${region}`, region });
}
