/** Serves `GET /v1/grants/hosts/{name}/requests`. It needs an admin token, because settings can be secret. */
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { ServiceRoute } from "../../../service.ts";
import type { RestrictedHosts } from "./restricted-hosts.ts";

export const REQUEST_ROUTE: ServiceRoute<RestrictedHosts> = {
  method: "GET",
  path: "/v1/grants/hosts/{name}/requests",
  async handle(request, hosts) {
    const name = pathParameter(request, "name", "the name");
    const app = request.url.searchParams.get("app") ?? undefined;
    if (app !== undefined && !OBJECT_ID.test(app))
      throw new HttpProblem(400, "app: allowed: an app ID of 1 to 128 letters, digits, . _ : -");
    const fetched = await hosts.requestsOf(name, app);
    if (fetched === null)
      sendJson(request.response, 404, { error: `no restricted host named ${name} has connected` });
    else if (fetched.ok) sendJson(request.response, 200, fetched.value);
    else
      sendJson(request.response, 502, {
        error: `cannot fetch the requests of ${name}: ${fetched.error}`,
        code: "UPLINK_NO_RESPONSE",
      });
  },
};
