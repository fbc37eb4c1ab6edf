/** Log messages for the write rate limit and the limit on actors. */
import { listCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { isPowerOfTen } from "#base/repeats.ts";
import type { BrakeEvent } from "../../core/brake/brakes.ts";
import type { ActorId } from "../../types.ts";

/**
 * Logs that the write rate limit started or stopped throttling an origin (the replica that made the
 * writes). On the origin itself, the start is logged as an error, which raises an alert.
 */
export function logBrake(
  { actorId, isOn, rowsPerSecond }: BrakeEvent,
  { log, self }: { readonly log: Logger; readonly self: ActorId },
): void {
  const rate = Number(rowsPerSecond.toFixed(1));
  const fields = { origin: actorId, rowsPerSecond: rate };
  const isOwn = actorId === self;
  const who = isOwn ? "this replica" : `replica ${actorId}`;
  const listed = isOn
    ? `${isOwn ? "this host" : actorId} is writing too fast, so its changes are being delayed.`
    : null;
  listCondition(log, isOwn ? "brake-on" : "writer-throttled", listed, fields);
  if (!isOn)
    return log.info?.(
      "brake-off",
      `${who} is back below the write rate limit, so its changes are broadcast without delay` +
        " again",
      fields,
    );
  const text =
    `${who} writes more than ${rate} rows a second; broadcasts are throttled to that rate` +
    " and carry only each row's latest value. Look for a write loop on that host";
  (isOwn ? log.error : log.warn)?.("brake-on", text, fields);
}

/**
 * Logs an actor rejected by `replica.actors_max`. Only the 1st, 10th, 100th, ... rejection is
 * logged, because a faulty peer tends to invent thousands of actors.
 */
export function logRejectedActor(
  { actorId, times }: { readonly actorId: ActorId; readonly times: number },
  { log, actors }: { readonly log: Logger; readonly actors: number },
): void {
  if (!isPowerOfTen(times)) return;
  log.warn?.(
    "actor-refused",
    `changes from the unknown replica ID (actor) ${actorId} are rejected, because it is not a` +
      " cluster member and this replica already tracks the maximum number of IDs. Look for a" +
      " peer that keeps writing under new IDs, or raise replica.actors_max",
    { actorId, times, actors },
  );
}
