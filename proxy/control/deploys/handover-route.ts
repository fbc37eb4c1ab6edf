/** `GET /v1/apps/{id}/handover`, which reports whether this host's sources are still replacing an app's machines. */
import { PatinaError } from "#base/errors.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { OBJECTS_SERVICE } from "../apps/objects/service.ts";
import type { ControlService, ServiceRoute } from "../service.ts";
import type { DeployHostParts } from "./deploy-hosts.ts";
import type { Handover } from "./handover.ts";

export interface SourceMachine {
  readonly id: string;
  readonly source: "files" | "docker" | "consul";
  readonly unit: string;
  readonly state: "declared" | "unpublished" | "waiting" | "draining";
  readonly reason?: string | undefined;
  /** Set once the machine's replacement has failed. */
  readonly failure?: string | undefined;
  /** The handover that is draining the machine. */
  readonly handover?: Handover | undefined;
}

export interface AppHandover {
  readonly pending: boolean;
  readonly machines: readonly SourceMachine[];
  readonly problems: readonly string[];
  /** Why a change that does not replace one of `machines` is incomplete. */
  readonly reason?: string | undefined;
  /** The parts of a change that wait for other hosts. */
  readonly warnings: readonly string[];
  /** Resolves when a source has finished its next pass, which may change this result. */
  readonly superseded?: Promise<void> | undefined;
}

export interface HandoverReader {
  /** Waits until the watched directory has been read again. */
  readHandover(appId: string): Promise<AppHandover>;
  /** Starts the app's handovers again if they have been rolled back. */
  retryHandover(appId: string): Promise<void>;
}

/** The sources start after the API, and then replace `sources`. */
interface HandoverState {
  sources: HandoverReader;
  readonly parts: DeployHostParts | null;
}

const HANDOVER_ROUTE: ServiceRoute<HandoverState> = {
  method: "GET",
  path: "/v1/apps/{id}/handover",
  needsRows: false,
  allow: { read: ["node"], app: ["node"] },
  // The wait must not use up the limit of the other requests for apps.
  pool: "apps/handover",
  async forwardTo(request, { parts }, members) {
    const node = request.url.searchParams.get("node") ?? undefined;
    const { hostOfDeploy } = await import("./deploy-hosts.ts");
    return parts && (await hostOfDeploy(request, { node }, { parts, members }));
  },
  async handle(request, { sources }) {
    const { token, response } = request;
    const appId = pathParameter(request, "id", "the id");
    if (token?.scope === "app" && token.app !== appId)
      throw new PatinaError("TOKEN_SCOPE", `the token can only read the app ${token.app}`);
    const { pending, machines, ...handover } = await sources.readHandover(appId);
    // The messages can quote other apps' parts of the operator's files.
    const problems =
      token?.scope === "app"
        ? handover.problems.slice(0, 1).map(() => HIDDEN_PROBLEM)
        : handover.problems;
    const listed = machines.map(({ id, source, unit, state, reason }) => ({
      id,
      source,
      unit,
      state,
      reason,
    }));
    sendJson(response, 200, { pending, machines: listed, problems });
  },
};

export const HANDOVER_SERVICE: ControlService<HandoverState> = {
  name: "handover",
  routes: [HANDOVER_ROUTE],
  describe: () => import("./handover-operations.ts"),
  start({ config: { sources }, cluster, replica: { store }, find }) {
    const objects = find(OBJECTS_SERVICE);
    const hasSources = cluster !== "global" && (sources.files ?? sources.docker ?? sources.consul);
    const handover = { ...STARTING, pending: Boolean(hasSources) };
    return {
      parts: objects && { targets: objects.targets, store },
      sources: { readHandover: async () => handover, retryHandover: async () => undefined },
    };
  },
};

export const STARTING: AppHandover = { pending: true, machines: [], problems: [], warnings: [] };
export const HIDDEN_PROBLEM =
  "a source of this app has a problem, which patina status shows to the operator";
