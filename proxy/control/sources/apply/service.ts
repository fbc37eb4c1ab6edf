/**
 * Serves the routes of `patina apply`: lookups of many objects, dry runs of writes, and named sets.
 *
 * A dry run has the path of its write below `/v1/dry-run/`, and the same handler, scopes and forwarding. It is not
 * a query parameter, because a host that does not know a parameter ignores it, and would write.
 */
import { printShort } from "#base/text/print-short.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import { pathParameter } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { Replica } from "#replica/replica.ts";
import { COUNTED_PARTS, type DryRun } from "#replica/store/write/write-conditions.ts";
import type { ControlService, ServiceRequest, ServiceRoute } from "../../service.ts";
import { OBJECT_ROUTES, paceRead } from "../../apps/objects/object-routes.ts";
import { objectRequestOf, type Objects, OBJECTS_SERVICE } from "../../apps/objects/service.ts";
import { forwardingOf } from "../../apps/objects/write-hosts.ts";

export interface ApplyState {
  readonly objects: Objects;
  readonly replica: Pick<Replica, "store" | "publish">;
  readonly isRestricted: boolean;
}

/** A route that has a dry run. */
interface WriteRoute extends Omit<ServiceRoute<ApplyState>, "handle"> {
  handle(request: ServiceRequest, state: ApplyState, dryRun?: DryRun): Promise<void>;
}

const KINDS = ["apps", "hostnames", "machines"] as const;

const OBJECT_WRITES = OBJECT_ROUTES.filter(({ method, path }) =>
  method === "PUT" ? path !== "/v1/nodes/{id}" : method === "DELETE" && path.includes("machines"),
).map((route): WriteRoute => ({
  ...route,
  forwardTo: (request, { objects }, members) =>
    forwardingOf(route).forwardTo?.(request, objects, members) ?? null,
  handle: (request, { objects }, dryRun) => route.handle(objectRequestOf(request, objects, dryRun)),
}));

const SET_WRITES: readonly WriteRoute[] = [
  {
    method: "PATCH",
    path: "/v1/sets/{name}",
    allow: { app: [] },
    handle: async (...args) => (await import("./set-routes.ts")).patchSet(...args),
  },
  {
    method: "DELETE",
    path: "/v1/sets/{name}/{kind}/{id}",
    allow: { app: [] },
    forwardTo: (request, { objects }, members) =>
      forwardingOf({ method: "DELETE", path: `/v1/${kindOf(request)}/{id}` }).forwardTo?.(
        request,
        objects,
        members,
      ) ?? null,
    handle: async (request, ...rest) =>
      (await import("./prune-route.ts")).prune(request, kindOf(request), ...rest),
  },
];

export const APPLY_SERVICE: ControlService<ApplyState> = {
  name: "apply",
  routes: [
    {
      method: "POST",
      path: "/v1/lookups",
      allow: { read: ["node"], app: ["node"] },
      async forwardTo(request, _state, members) {
        const owner = await members.find(request.url.searchParams.get("node") ?? members.self);
        return owner !== null && (await members.canReach(request, owner)) ? owner.name : null;
      },
      handle: async (...args) => (await import("./lookup-route.ts")).lookUp(...args),
    },
    {
      method: "GET",
      path: "/v1/sets/{name}",
      allow: { read: ["after"], app: ["after"] },
      handle: async (...args) => (await import("./set-routes.ts")).listSet(...args),
    },
    ...SET_WRITES,
    ...[...OBJECT_WRITES, ...SET_WRITES].map(dryRunOf),
  ],
  describe: () => import("./operations.ts"),
  start({ config, replica, find }) {
    const objects = find(OBJECTS_SERVICE);
    return objects && { objects, replica, isRestricted: config.uplink !== undefined };
  },
};

function dryRunOf(route: WriteRoute): ServiceRoute<ApplyState> {
  return {
    ...route,
    path: route.path.replace("/v1/", "/v1/dry-run/"),
    allow: { app: [...(route.allow?.app ?? []), ...COUNTED_PARTS] },
    // A dry run does not use up an app token's quota of writes, so it is paced like a read.
    handle: (request, state) =>
      paceRead(request, () => route.handle(request, state, readDryRun(request.url))),
  };
}

function readDryRun({ searchParams }: URL): DryRun {
  const entries = COUNTED_PARTS.map((part) => {
    const text = searchParams.get(part) ?? "0";
    if (/^-?\d{1,9}$/.test(text)) return [part, Number(text)];
    throw new HttpProblem(400, `${part}: found ${printShort(text)}; allowed: an integer`);
  });
  return { earlier: Object.fromEntries(entries) as DryRun["earlier"] };
}

function kindOf(request: ServiceRequest): SetObject["kind"] {
  const text = pathParameter(request, "kind", "the kind");
  const kind = KINDS.find((one) => one === text);
  if (kind !== undefined) return kind;
  throw new HttpProblem(400, `kind: found ${printShort(text)}; allowed: ${KINDS.join(", ")}`);
}
