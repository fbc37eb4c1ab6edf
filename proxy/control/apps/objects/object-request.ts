/** The request that the object routes receive, and the ID in its path. */
import { pathParameter } from "#replica/api/server/api-request.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { readHostnameOrPort } from "./documents/hostname.ts";
import type { ObjectBackend } from "./object-backend.ts";

export interface ObjectRequest extends Omit<ServiceRequest, "backend"> {
  /** For an app token, the backend is confined to its app. */
  readonly backend: ObjectBackend;
  /** See `Publisher.hasDefaultAuth`. */
  readonly hasDefaultAuth: () => Promise<boolean>;
  /** See `listClosed` in `closed-objects.ts`. */
  readonly listClosed?:
    | ((kind: "apps" | "nodes", ids: readonly string[]) => Promise<ReadonlySet<string>>)
    | undefined;
}

export interface ObjectRoute extends Omit<ServiceRoute<never>, "handle"> {
  readonly handle: (request: ObjectRequest) => Promise<void>;
}

/** Decodes an object ID from the path. A hostname is normalized to its stored form. */
export function objectIdOf(request: ObjectRequest, kind: ObjectKind): string {
  const id = pathParameter(request, "id", "the id");
  return kind === "hostnames" ? (readHostnameOrPort(id) ?? id) : id;
}
