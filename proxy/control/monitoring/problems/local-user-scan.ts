/** Finds this host's TCP services on `::1` or a Unix socket, which cannot tell visitors from local users. */
import { errorText } from "#base/errors.ts";
import { LOOPBACK } from "#base/net/network-set.ts";
import { isSocketPlace } from "#model/rows/service-via.ts";
import type { ConnectAs } from "#model/rows/source-address.ts";
import { isTcpProtocol } from "#model/rows/tcp-claims.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { parseTarget } from "#routing/table/service-place.ts";
import {
  type MachineListener,
  type OwnService,
  pacedScan,
  readOwnServices,
} from "../../apps/objects/own-services.ts";
import { firstProblems, type Problem } from "../../problem.ts";

interface LocalUserScanOptions {
  readonly store: Pick<StoreClient, "select">;
  readonly node: string;
  /** The value of `local_services.tcp_connect_as`. */
  readonly configured: ConnectAs;
  readonly report: (problems: readonly Problem[]) => void;
}

/** Scans this host's services now. Returns the listener that checks the machines at risk again after a write. */
export function watchLocalUsers(options: LocalUserScanOptions): MachineListener {
  /** The machines that have or may have a problem. Null if any may. */
  let suspects: Set<string> | null = null;
  let isScanning = false;
  const request = pacedScan(async () => {
    const ids = suspects ? [...suspects] : undefined;
    suspects = new Set();
    isScanning = true;
    const { problems, machines } = await findProblems(options, ids);
    isScanning = false;
    if (machines === null) suspects = null;
    else for (const id of machines) suspects?.add(id);
    options.report(firstProblems(problems, REPORTED_MAX, options.node));
  });
  request();
  return (machine) => {
    if (machine === undefined) suspects = null;
    else if (machine.services.some((one) => describeRisk(one, options.configured) !== null))
      suspects?.add(machine.id);
    if (isScanning || suspects?.size !== 0) request();
  };
}

/** Returns one problem for each such service of an app, and their machines. A failure is a problem without machines. */
async function findProblems(
  { store, node, configured }: LocalUserScanOptions,
  ids: readonly string[] | undefined,
): Promise<{ problems: Problem[]; machines: string[] | null }> {
  const machines: string[] = [];
  const common = { kind: "source", severity: "warning", subject: node } as const;
  const byService = new Map<string, Problem>();
  try {
    for await (const service of readOwnServices(store, node, ids)) {
      const { machine, app, name, address } = service;
      const text = describeRisk(service, configured);
      if (text === null) continue;
      machines.push(machine);
      const message = `The service ${name} of the app ${app} (${machine} at ${address} on ${node}) ${text}`;
      byService.getOrInsert(`${app}/${name}`, { ...common, app, message });
    }
  } catch (error) {
    const message = `The services of ${node} cannot be checked: ${errorText(error)}`;
    return { problems: [{ ...common, message }], machines: null };
  }
  return { problems: [...byService.values()], machines };
}

/** Returns the end of a sentence about a service, or null if nothing is to be reported. */
function describeRisk(
  { address, protocol, connectAs }: Pick<OwnService, "address" | "protocol" | "connectAs">,
  configured: ConnectAs,
): string | null {
  if (connectAs === undefined && !isTcpProtocol(protocol)) return null;
  const place = parseTarget(address);
  if (place === null || (connectAs ?? configured) === "local") return null;
  if (!isSocketPlace(place) && !LOOPBACK.has(place.host)) return null;
  if (place.host.startsWith("127.")) return null;
  return connectAs === "remote" && !isSocketPlace(place) ? UNREACHABLE : NO_OTHER_SOURCE;
}

const NO_OTHER_SOURCE =
  "sees visitors as local users, whom a database may admit without a password. Publish it at" +
  ' 127.0.0.1, or accept the risk with connect_as = "local".';
const UNREACHABLE =
  'is unreachable, because connect_as = "remote" needs IPv4. Publish it at 127.0.0.1.';
/** Leaves space for other warnings among the problems that a host sends to the edges. */
const REPORTED_MAX = 20;
