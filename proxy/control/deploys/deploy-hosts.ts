/** Chooses the host on which a cluster token's deploy runs, or whose handover it reads. */
import { shellWord } from "#base/text/shell-word.ts";
import { pathParameter } from "#replica/api/server/api-request.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { readDocument } from "../apps/objects/documents/documents.ts";
import { expandBackend, readServiceAddress } from "../apps/objects/documents/service-address.ts";
import {
  admitHost,
  findLocalAddress,
  grantedHostsOf,
  nodeRequiredError,
  type PlacementParts,
  placeMachine,
} from "../apps/objects/machine-placement.ts";
import { isForeign } from "../apps/objects/write-hosts.ts";
import type { Members } from "../member-api.ts";
import { restrictedError } from "../members/member-errors.ts";
import type { ServiceRequest } from "../service.ts";
import type { DeployRequest } from "./operations.ts";

export interface DeployHostParts extends PlacementParts {
  readonly store: Pick<StoreClient, "select">;
}

/** Returns the named host, or else the only one that has machines of the app. A local address never implies one. */
export async function hostOfDeploy(
  request: ServiceRequest,
  { node, to, publish = [] }: Pick<DeployRequest, "node" | "to" | "publish">,
  { parts, members }: { readonly parts: DeployHostParts; readonly members: Members },
): Promise<string | null> {
  const app = pathParameter(request, "id", "the id");
  if (isForeign(request, app)) return null;
  const owners = (await parts.store.select(OWNERS, [app])).map(([name]) => String(name));
  const command = `patina deploy ${shellWord(app)}${to === undefined ? "" : ` --to ${shellWord(to)}`}`;
  const address = to && readServiceAddress(expandBackend(to.trim()).address)?.address;
  const addresses = address ? [address] : publish.flatMap(addressesOf);
  const granted = grantedHostsOf(request);
  const admitOwner = async (name: string): Promise<string> => {
    if ((await members.find(name))?.kind === "restricted") throw restrictedError(name, command);
    return name;
  };
  if (node !== undefined && owners.includes(node)) return await admitOwner(node);
  if (owners.length === 0) {
    // The coordinator knows an app that was just created through another member.
    const coordinator = await members.coordinator(request);
    if (coordinator !== members.self) return coordinator;
  }
  if (node !== undefined) return await admitHost(request, { members, node, command });
  const isLocal = (await findLocalAddress(addresses, parts, members)) !== undefined;
  if (isLocal || owners.length === 0 || (to !== undefined && granted?.length === 1))
    return await placeMachine(request, { parts, members, node, addresses, command });
  if (owners.length === 1) return await admitOwner(owners[0] as string);
  throw nodeRequiredError(`${app} has machines on several hosts`, owners.slice(0, LISTED_MAX));
}

/** The route rejects an invalid machine. */
function addressesOf({ id, ...body }: { readonly id: string }): string[] {
  const read = readDocument("machines", id, body);
  return read.ok ? read.value.document.services.map(({ address }) => address) : [];
}

const OWNERS = "SELECT DISTINCT node_id FROM patina_machines WHERE app_id = ? ORDER BY node_id";
const LISTED_MAX = 20;
