/** Describes the routes that drain a host or several machines. */
import { z } from "zod";
import type { ApiDescription, JsonOf } from "#replica/api/api-description.ts";
import { ApiError, timeoutParameter, WRITE_HEADERS } from "../shared-schemas.ts";

const names = z.array(z.string());

export const DrainRequest = z.strictObject({
  machines: z
    .array(z.string().regex(/^(?!\.\.?$)[\w.:~-]{1,256}$/, "a machine's ID"))
    .min(1)
    .max(32),
});

const DrainedMachine = z.object({
  id: z.string(),
  drained: z.boolean().describe("Whether no live edge has a request in flight to the machine."),
  error: z.string().optional().describe("Why the machine is not drained."),
});
export type DrainedMachine = JsonOf<typeof DrainedMachine>;

const MachinesDrain = z.object({ machines: z.array(DrainedMachine), warnings: names });

const HostDrain = MachinesDrain.extend({
  apps_without_machines: names.describe("The apps that have no other healthy machine."),
});
export type HostDrain = JsonOf<typeof HostDrain>;

const HostResumption = z.object({
  machines: names.describe("The machines that are back in service."),
  still_cordoned: names.describe("The machines that have another cordon."),
});
export type HostResumption = JsonOf<typeof HostResumption>;

export const SCHEMAS = { DrainRequest, DrainedMachine, MachinesDrain, HostDrain, HostResumption };

const timeout = timeoutParameter("60s");
const hostFailure = ApiError.extend(HostDrain.partial().shape);
const machinesFailure = ApiError.extend(MachinesDrain.partial().shape);

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "POST /v1/hosts/{name}/drain": {
    id: "drainHost",
    summary: "Cordon a host's present and future machines, and wait for their requests",
    query: {
      confirm: z.boolean().default(false).describe("Drains even if an app has no other machine."),
      dry_run: z.boolean().default(false).describe("Only lists the machines and those apps."),
      timeout,
    },
    response: HostDrain,
    failures: { 409: hostFailure, 504: hostFailure },
    headers: WRITE_HEADERS,
  },
  "POST /v1/hosts/{name}/resume": {
    id: "resumeHost",
    summary: "End a host's drain, and keep all other cordons",
    response: HostResumption,
    headers: WRITE_HEADERS,
  },
  "POST /v1/drains": {
    id: "drainMachines",
    summary: "Drain several machines concurrently, and report on each",
    query: { timeout },
    body: DrainRequest,
    response: MachinesDrain,
    failures: { 403: machinesFailure, 404: machinesFailure, 504: machinesFailure },
  },
};
