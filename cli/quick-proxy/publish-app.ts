/** Publishes the app of `patina proxy` through the API of its edge. */
import { errorCode, errorText } from "#base/errors.ts";
import {
  type ApiOptions,
  callApi,
  requireSuccess,
  getIfExists,
} from "../commands/client/api-client.ts";
import { usageError } from "../errors.ts";
import type { ProxyPlan } from "./proxy-flags.ts";

/** Resolves once the routing table has the app, so that a request that follows the banner is never a 404. */
export async function publishApp(
  api: ApiOptions,
  { upstreams, hosts, acmeHosts }: ProxyPlan,
): Promise<void> {
  // With ACME the database outlives the process, so it has the previous run's objects.
  for (const kind of ["machines", "hostnames"]) await deleteAll(api, kind);
  let version = "";
  const put = async (kind: string, id: string, body: object): Promise<void> => {
    const response = await callApi(api, { method: "PUT", path: pathOf(kind, id), body });
    await requireSuccess(response);
    version = String(response.headers["patina-version"]);
  };
  for (const [index, address] of upstreams.entries()) {
    const services = [{ name: "web", address }];
    await put("machines", `app-${index + 1}`, {
      app: "app",
      region: "local",
      state: "started",
      services,
    }).catch((cause: unknown) => {
      if (errorCode(cause) !== "API_REFUSED") throw cause;
      throw usageError(`--to ${address}: ${errorText(cause)}`, { cause });
    });
  }
  for (const host of hosts) {
    const tls = acmeHosts.includes(host) ? "auto" : null;
    await put("hostnames", host, { app: "app", service: "web", tls });
  }
  for (const host of acmeHosts) await retryFailedOrder(api, host);
  await requireSuccess(await callApi(api, { method: "GET", path: `/v1/wait?version=${version}` }));
}

/** Does not use `objects-client.ts`, which would keep the config's schema in the supervisor's memory. */
async function deleteAll(api: ApiOptions, kind: string): Promise<void> {
  for (let after: string | null = ""; after !== null;) {
    const path: string = `/v1/${kind}?after=${encodeURIComponent(after)}`;
    const text = await requireSuccess(await callApi(api, { method: "GET", path }));
    const page = JSON.parse(text) as Record<string, unknown>;
    for (const { id } of page[kind] as { id: string }[]) {
      await requireSuccess(await callApi(api, { method: "DELETE", path: pathOf(kind, id) }));
    }
    after = page["next"] as string | null;
  }
}

/** Ends the previous run's backoff, because a user restarts the proxy after fixing the cause. */
async function retryFailedOrder(api: ApiOptions, host: string): Promise<void> {
  const path = `/v1/certificates/${host}`;
  const stored = await getIfExists<{ status: { state: string } | null }>(api, path);
  if (stored?.status?.state !== "failed") return;
  await requireSuccess(await callApi(api, { method: "POST", path: `${path}/renew` }));
}

function pathOf(kind: string, id: string): string {
  return `/v1/${kind}/${encodeURIComponent(id)}`;
}
