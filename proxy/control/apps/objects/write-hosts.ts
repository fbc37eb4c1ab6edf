/**
 * Chooses the host that serves a cluster token's write to an object. That is the owner, and for a new object the
 * coordinator or the host that the request names. It never depends on the member that has received the request.
 */
import { PatinaError } from "#base/errors.ts";
import { shellWord } from "#base/text/shell-word.ts";
import { BLOCK_LIST_ROWS } from "#model/rows/block-list.ts";
import { pathParameter } from "#replica/api/server/api-request.ts";
import { storeError } from "#replica/store/errors.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import { readFlag } from "../../list-pages.ts";
import type { Members } from "../../member-api.ts";
import { restrictedError } from "../../members/member-errors.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { readHostnameOrPort } from "./documents/hostname.ts";
import {
  findLocalAddress,
  type PlacementParts,
  placeMachine,
  readNode,
} from "./machine-placement.ts";
import type { ObjectBackend } from "./object-backend.ts";
import { readObjectBody } from "./object-bodies.ts";

interface Parts extends PlacementParts {
  readonly backend: Pick<ObjectBackend, "get">;
}

type ForwardTo = NonNullable<ServiceRoute<Parts>["forwardTo"]>;

/** Returns the `forwardTo` of one of the object routes. */
export function forwardingOf({ method, path }: Pick<ServiceRoute<never>, "method" | "path">): {
  forwardTo?: ForwardTo;
} {
  if (method === "GET") return path === "/v1/machines/{id}" ? { forwardTo: readerOfMachine } : {};
  const [, , kind = "", , action] = path.split("/");
  const forwardTo: ForwardTo = async (request, parts, members) => {
    // The owner may be down, which is the purpose of a takeover.
    if (action === "take-over" || readFlag(request.url.searchParams, "take_over") === true)
      return request.url.searchParams.get("node") ?? (await members.coordinator(request));
    if (kind === "blocklist") return await members.ownerOf(request, "apps", BLOCK_LIST_ROW);
    const id = pathParameter(request, "id", "the id");
    if (kind === "nodes") return (await members.find(id))?.name ?? members.coordinator(request);
    if (kind === "apps")
      return isForeign(request, id) ? null : await members.ownerOf(request, kind, id);
    if (kind === "machines") return await hostOfMachine(request, { parts, members, id, action });
    const name = readHostnameOrPort(id) ?? id;
    const stored = await parts.backend.get("hostnames", name);
    if (stored !== null && isForeign(request, stored.appId)) return null;
    return await members.ownerOf(request, "hostnames", name);
  };
  return { forwardTo };
}

/** Such a request is rejected where it arrives, so that no error reveals the host of another app's object. */
export function isForeign({ token }: ServiceRequest, appId: string): boolean {
  return token?.scope === "app" && token.app !== appId;
}

/**
 * Only the owner has a machine's DNS names and check definitions, which a client would otherwise drop when it
 * publishes the machine again. The replicated rows are used while the owner is unavailable.
 */
async function readerOfMachine(
  request: ServiceRequest,
  { backend }: Parts,
  members: Members,
): Promise<string | null> {
  const stored = await backend.get("machines", pathParameter(request, "id", "the id"));
  if (stored === null || isForeign(request, stored.appId)) return null;
  const owner = await members.find(stored.nodeId);
  return owner !== null && (await members.canReach(request, owner)) ? owner.name : null;
}

interface MachineWrite {
  readonly parts: Parts;
  readonly members: Members;
  readonly id: string;
  readonly action: string | undefined;
}

async function hostOfMachine(request: ServiceRequest, write: MachineWrite): Promise<string | null> {
  const { parts, members, id, action } = write;
  const stored = await parts.backend.get("machines", id);
  if (stored !== null && isForeign(request, stored.appId)) return null;
  const owner = stored && (await members.find(stored.nodeId));
  const isPut = request.message.method === "PUT";
  if (owner?.kind === "restricted") {
    const ownId = shellWord(id.replace(`${owner.name}~`, ""));
    throw restrictedError(
      owner.name,
      isPut ? PUBLISH : `patina machines ${action ?? "rm"} ${ownId}`,
    );
  }
  if (!isPut) return owner?.name ?? (await members.coordinator(request));
  await request.bodies.buffer(request.message);
  const read = await readObjectBody(request, { kind: "document", objectKind: "machines", id });
  // The route rejects an invalid document on any member.
  if (!read.ok || !("services" in read.value.document)) return null;
  const addresses = read.value.document.services.map(({ address }) => address);
  const node = await readNode(request);
  if (stored !== null && owner !== null) {
    await assertStays(stored, { node, addresses, ...write });
    return owner.name;
  }
  // The coordinator knows every machine that was just created through another member.
  const coordinator = await members.coordinator(request);
  if (coordinator !== members.self) return coordinator;
  return await placeMachine(request, { parts, members, node, addresses, command: PUBLISH });
}

/** Rejects a write that expects an existing machine to be on another host than its owner. */
async function assertStays(
  { id, nodeId, services }: StoredObject<"machines">,
  write: MachineWrite & { readonly node: string | undefined; readonly addresses: string[] },
): Promise<void> {
  const { node, addresses, parts, members } = write;
  if (node === nodeId) return;
  const fix = "to move it, delete it first or use a new ID";
  if (node !== undefined)
    throw storeError("STORE_OWNER", `the machine ${id} is on the host ${nodeId}; ${fix}`);
  const hasLocal = async (all: readonly string[]): Promise<boolean> =>
    (await findLocalAddress(all, parts, members)) !== undefined;
  // The client may never have chosen the host of a machine that had no local address.
  if (!(await hasLocal(addresses)) || (await hasLocal(services.map((one) => one.address)))) return;
  const text = `the machine ${id} is on the host ${nodeId}; to give it an address that is local there, set "node" to that name; ${fix}`;
  throw new PatinaError("MEMBER_REQUIRED", text);
}

const BLOCK_LIST_ROW = BLOCK_LIST_ROWS[0] as string;
const PUBLISH = "patina publish FILE";
