/** The schema of a problem in the API. Only the OpenAPI document loads it. Other code must import only its type. */
import { z } from "zod";
import { PROBLEM_KINDS } from "#model/conditions/problem-kinds.ts";

export const FleetProblem = z.object({
  kind: z.enum(PROBLEM_KINDS),
  severity: z.enum(["critical", "warning"]),
  subject: z.string().describe("The host, hostname or app that the problem is about."),
  message: z.string().describe("A complete sentence."),
  code: z.string().optional().describe("The code of a host's condition, as in the runbook."),
  remedy: z.string().optional(),
  app: z.string().optional().describe("The app of an edge's condition that concerns only one."),
});
export type FleetProblem = Readonly<z.infer<typeof FleetProblem>>;
