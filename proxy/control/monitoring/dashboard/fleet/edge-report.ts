/**
 * The messages with which one edge requests another's report for the dashboard.
 * The argument of a request is the number of points, in one byte.
 */
import { z } from "zod";
import { PROBLEM_KINDS } from "#model/conditions/problem-kinds.ts";
import { DeflatedTopic } from "../../../large-responses.ts";
import { firstProblems } from "../../../problem.ts";
import { STEPS } from "./traffic-sampler.ts";

/** Maximum number of problems in a report, and of regions in each of its lists. */
export const REPORT_ITEMS_MAX = 64;
/** Maximum length of a text in a report. */
export const TEXT_LENGTH_MAX = 300;
/** Maximum length of a message in `declared`, which includes a location and a fix. */
export const DECLARED_LENGTH_MAX = 600;

const amount = z.number().min(0).max(Number.MAX_SAFE_INTEGER);
const text = z.string().max(TEXT_LENGTH_MAX);
const byRegion = z.array(z.tuple([text, amount])).max(REPORT_ITEMS_MAX);
const problem = z.object({
  // A later version may add kinds.
  kind: z.enum(PROBLEM_KINDS).catch("edge-fault"),
  severity: z.enum(["critical", "warning"]),
  subject: text,
  message: text,
  code: text.optional(),
  remedy: text.optional().catch(undefined),
  app: text.optional().catch(undefined),
});
const declaredProblem = problem.extend({
  kind: z.enum(PROBLEM_KINDS).catch("source"),
  message: z.string().max(DECLARED_LENGTH_MAX),
});
const point = z.object({
  step: amount,
  durationMs: amount.min(1),
  errors: amount,
  counts: z.array(amount).max(64).readonly(),
});
const REPORT = z.object({
  /** The sender's clock. */
  timeMs: amount,
  isStale: z.boolean(),
  connections: amount,
  problems: z.array(problem).max(REPORT_ITEMS_MAX),
  /** The problems of sources and app settings in the sender's cluster. */
  declared: z.array(declaredProblem).max(REPORT_ITEMS_MAX).optional(),
  /** Requests per second to each region. */
  flows: byRegion,
  /** The lowest round-trip time to each region, in milliseconds. */
  rtts: byRegion,
  points: z.array(point).max(STEPS),
});

export type EdgeReport = z.infer<typeof REPORT>;

export const FLEET_TOPIC = new DeflatedTopic({
  name: "fleet",
  schema: REPORT,
  prefixes: [[1], [2]],
  partsMax: 8,
  jsonBytesMax: 256 * 1024,
});

/** Splits a report into parts. The ends of its lists are dropped if it does not fit otherwise. */
export function splitReport(report: EdgeReport): Uint8Array[] {
  const parts = FLEET_TOPIC.split(report);
  if (parts !== null) return parts;
  const { declared = [] } = report;
  if (declared.length > 1) {
    const fewer = firstProblems(
      declared,
      Math.floor(declared.length / 2),
      "an edge of the other region",
    );
    return splitReport({ ...report, declared: fewer });
  }
  const { problems, flows, rtts } = report;
  const points = firstHalf(report.points.toReversed()).toReversed();
  const lists = {
    declared: [],
    problems: firstHalf(problems),
    flows: firstHalf(flows),
    rtts: firstHalf(rtts),
  };
  return splitReport({ ...report, ...lists, points });
}

function firstHalf<Item>(items: readonly Item[]): Item[] {
  return items.slice(0, Math.floor(items.length / 2));
}
