/** Chooses the host of a new machine that a cluster token publishes or deploys. */
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import { socketPathOf } from "#model/rows/service-via.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";
import type { Members } from "../../member-api.ts";
import { restrictedError } from "../../members/member-errors.ts";
import type { ServiceRequest } from "../../service.ts";
import { isNamed } from "./documents/service-address.ts";

export interface PlacementParts {
  readonly targets: Pick<LocalTargets, "isLocal">;
}

interface NewMachine {
  readonly parts: PlacementParts;
  readonly members: Members;
  /** The host that the request names. */
  readonly node: string | undefined;
  readonly addresses: readonly string[];
  /** The command that has the request's effect on a restricted host. */
  readonly command: string;
}

/** Must run on the coordinator, which owns a machine that needs no particular host. */
export async function placeMachine(request: ServiceRequest, machine: NewMachine): Promise<string> {
  const { parts, members, addresses, command } = machine;
  const granted = grantedHostsOf(request);
  const node = machine.node ?? (granted?.length === 1 ? granted[0] : undefined);
  if (node !== undefined) return await admitHost(request, { members, node, command });
  const local = await findLocalAddress(addresses, parts, members);
  if (local !== undefined)
    throw nodeRequiredError(`the address ${local} is local to a host`, granted);
  for (const name of granted ?? []) if ((await members.find(name))?.isUp === true) return name;
  return granted?.[0] ?? members.self;
}

/** Returns a host that a request names, unless the token or the host's kind rules it out. */
export async function admitHost(
  request: ServiceRequest,
  { members, node, command }: Pick<NewMachine, "members" | "command"> & { readonly node: string },
): Promise<string> {
  const granted = grantedHostsOf(request);
  if (granted?.includes(node) === false)
    throw scopeError(`the token's hosts are ${granted.join(", ") || "none"}`);
  if ((await members.find(node))?.kind === "restricted") throw restrictedError(node, command);
  return node;
}

/** Returns the hosts of an app token, or undefined if the token may use any host. */
export function grantedHostsOf({ token }: ServiceRequest): readonly string[] | undefined {
  return token?.scope === "app" ? (token.hosts ?? []) : undefined;
}

export function nodeRequiredError(reason: string, hosts: readonly string[] = []): PatinaError {
  const choice = hosts.length === 0 ? "its host" : `one of ${hosts.join(", ")}`;
  const text = `${reason}, so the request must name ${choice} with "node" or --node`;
  return new PatinaError("MEMBER_REQUIRED", text);
}

/** Returns the field `node` of the request's body, which stays available to the route. */
export async function readNode({ bodies, message }: ServiceRequest): Promise<string | undefined> {
  const { length: bytesMax } = await bodies.buffer(message);
  const { value } = await bodies.read(message, { kind: "json", bytesMax });
  const node = isObject(value) ? (value["node"] ?? undefined) : undefined;
  if (node === undefined || (typeof node === "string" && node !== "")) return node;
  throw new HttpProblem(422, "node: allowed: the name of a host");
}

/** Returns the first address that means something else on each host, or that belongs to one of them. */
export async function findLocalAddress(
  addresses: readonly string[],
  { targets }: PlacementParts,
  members: Members,
): Promise<string | undefined> {
  const isLocal = (address: string): boolean => {
    if (socketPathOf(address) !== null) return true;
    const place = splitHostPort(address);
    if (isNamed(address)) return LOCAL_NAME.test(place.host);
    return DEFAULT_BRIDGES.has(place.host) || targets.isLocal(place);
  };
  const local = addresses.find(isLocal);
  if (local !== undefined || addresses.length === 0) return local;
  const ipOf = (address: string): string => address.slice(0, address.lastIndexOf(":"));
  const ips = new Set((await members.list()).map(({ address }) => ipOf(address)));
  return addresses.find((address) => ips.has(ipOf(address)));
}

/** The default networks of Docker and Podman, which the coordinator itself may not have. */
const DEFAULT_BRIDGES = new NetworkSet(["172.17.0.0/16", "10.88.0.0/16"]);
/** Each host resolves a name without a dot by its own files and search domains. */
const LOCAL_NAME = /^[^.]+\.?$|\.localhost\.?$|^host\.(?:docker|containers)\.internal\.?$/;
