/** Reads the headers of a response that asks for a replay. */
import { flag } from "#model/settings/setting-values.ts";
import type { HeadView, ResponseView } from "../../exchange/filter.ts";
import { REPLAY_SOURCE_HEADER } from "../../http/edge-headers.ts";
import { readTarget } from "./core/replay-header.ts";

export interface ReplayResponse {
  /** The value of `fly-replay`. */
  readonly order: string;
  /** These three describe the machine that has asked. */
  readonly appId: string;
  readonly machine: string;
  readonly region: string;
  readonly cachePattern: string;
  readonly cacheSeconds: number;
  readonly allowsBypass: boolean;
}

/** Returns null if the response does not ask for a replay. */
export function readReplayResponse(response: ResponseView): ReplayResponse | null {
  const order = replayHeader(response, "");
  if (order === undefined) return null;
  const { appId, isGateway, machineId, region } = response.upstream;
  // The gateway's line follows any that the machine has written.
  const named = response.headerValues(REPLAY_SOURCE_HEADER).at(-1) ?? "";
  return {
    order,
    appId,
    machine: isGateway ? readTarget(named).machine : machineId,
    region,
    cachePattern: replayHeader(response, "-cache") ?? "",
    cacheSeconds: Number(replayHeader(response, "-cache-ttl-secs")),
    allowsBypass: flag.read(replayHeader(response, "-cache-allow-bypass")) === true,
  };
}

/** Returns the value of `patina-replay<suffix>`, or else of `fly-replay<suffix>`. */
export function replayHeader(head: HeadView, suffix: string): string | undefined {
  return (
    head.headerValues(`patina-replay${suffix}`)[0] ?? head.headerValues(`fly-replay${suffix}`)[0]
  );
}
