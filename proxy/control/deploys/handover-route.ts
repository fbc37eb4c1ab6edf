/** `GET /v1/apps/{id}/handover`, which reports whether this host's sources are still replacing an app's machines. */
import { PatinaError } from "#base/errors.ts";
import { pathParameter, sendJson } from "../../../replica/api/server/api-request.ts";
import type { ControlService, ServiceRoute } from "../service.ts";
import type { SourceName } from "../sources/source-update.ts";

export interface SourceMachine {
  readonly id: string;
  readonly source: SourceName;
  readonly unit: string;
  readonly state: "declared" | "unpublished" | "waiting" | "draining";
  readonly reason?: string | undefined;
}

export interface AppHandover {
  readonly pending: boolean;
  readonly machines: readonly SourceMachine[];
  readonly problems: readonly string[];
}

export interface HandoverReader {
  /** Waits until the watched directory has been read again. */
  readHandover(appId: string): Promise<AppHandover>;
}

/** The sources start after the API, and then replace `sources`. */
interface HandoverState {
  sources: HandoverReader;
}

const HANDOVER_ROUTE: ServiceRoute<HandoverState> = {
  method: "GET",
  path: "/v1/apps/{id}/handover",
  allow: { read: [], app: [] },
  // The wait must not use up the limit of the other requests for apps.
  pool: "apps/handover",
  async handle(request, { sources }) {
    const { token, response } = request;
    const appId = pathParameter(request, "id", "the id");
    if (token?.scope === "app" && token.app !== appId)
      throw new PatinaError("TOKEN_SCOPE", `the token can only read the app ${token.app}`);
    const handover = await sources.readHandover(appId);
    // The messages can quote other apps' parts of the operator's files.
    const problems =
      token?.scope === "app"
        ? handover.problems.slice(0, 1).map(() => HIDDEN_PROBLEM)
        : handover.problems;
    sendJson(response, 200, { ...handover, problems });
  },
};

export const HANDOVER_SERVICE: ControlService<HandoverState> = {
  name: "handover",
  routes: [HANDOVER_ROUTE],
  describe: () => import("./handover-operations.ts"),
  start({ config: { sources }, cluster }) {
    const hasSources = cluster !== "global" && (sources.files ?? sources.docker ?? sources.consul);
    const handover = { ...STARTING, pending: Boolean(hasSources) };
    return { sources: { readHandover: () => Promise.resolve(handover) } };
  },
};

export const STARTING: AppHandover = { pending: true, machines: [], problems: [] };
export const HIDDEN_PROBLEM =
  "a source of this app has a problem, which patina status shows to the operator";
