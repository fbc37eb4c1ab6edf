/** Decides which machines a deploy to an address replaces, and builds the new machine from them. */
import { randomBytes } from "node:crypto";
import { splitHostPort } from "#base/net/host-port.ts";
import { closestName, didYouMean } from "#base/text/did-you-mean.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { socketPathOf } from "#model/rows/service-via.ts";
import type { MachineDocument, ServiceDocument } from "../../../replica/store/write/objects.ts";
import { SITE_PATH_SERVICE } from "../../../routing/pick/service-choice.ts";
import { isServing } from "../sources/machine-handover.ts";
import { useOf } from "../sources/sites/coordination/service-use.ts";
import { servicesOf } from "../sources/sites/site-backends.ts";
import { MAIN_SERVICE } from "../sources/sites/site-types.ts";
import { readDocument } from "../apps/objects/documents/documents.ts";
import { printTarget } from "../apps/objects/documents/hostname-target.ts";
import { printCheck } from "../apps/objects/documents/print-object.ts";
import { readServiceAddress } from "../apps/objects/documents/service-address.ts";
import { objectKey } from "../apps/objects/publisher.ts";
import { type Deploy, listOwnMachines, type Machine, rejectedError } from "./deploy.ts";
import type { DeployRequest } from "./operations.ts";

export type AddressRequest = DeployRequest & { readonly to: string };

export interface DeployPlan {
  /** The machine at the new address, as it will be published once it is healthy. */
  readonly machine: MachineDocument;
  /** False if the machine was published before, other than by an unfinished deploy. */
  readonly isNew: boolean;
  readonly old: readonly Machine[];
}

/** Keeps requests away from a new machine until the deploy has seen it healthy. */
export const STARTING_CHECK = { service: "", name: "patina-deploy", status: "critical" };

/** Throws `DEPLOY_REJECTED` if the deploy would be unsafe or ambiguous. */
export async function planDeploy(deploy: Deploy, request: AddressRequest): Promise<DeployPlan> {
  const { app, backend, grant } = deploy;
  if (isFromKubernetes({ id: app }))
    throw rejectedError(`${app} comes from Kubernetes; update its Deployment instead`);
  const own = await listOwnMachines(deploy);
  const sample = await backend.list("machines", { appId: app, after: "", limit: SAMPLE_SIZE });
  const name = await chooseService(deploy, request.service, { own, sample });
  const hasService = ({ services }: Machine) => services.some((one) => one.name === name);
  const current = own.filter(hasService);
  for (const { id } of current) assertNotDeclared(deploy, id);
  const [written = {}] = servicesOf([request.to], name);
  // App tokens cannot publish DNS names.
  const to = String(written["address"]).replace(/^localhost:/, grant ? "127.0.0.1:" : "$&");
  const isTarget = ({ services }: Machine) =>
    services.some((one) => one.name === name && isAt(one, readServiceAddress(to)?.address ?? to));
  const byRank = current.toSorted(
    (a, b) => rankOf(b, name) - rankOf(a, name) || b.updatedAtMs - a.updatedAtMs,
  );
  const target = byRank.find(isTarget);
  const old = current.filter((one) => one !== target);
  assertReplaceable(old, name);
  const existing = target && !isStarting(target) ? target : undefined;
  const model = existing ?? byRank.find((one) => !isStarting(one)) ?? sample.find(hasService);
  const service = model?.services.find((one) => one.name === name);
  const services = existing?.services.map(printService) ?? [
    {
      ...(service && printService(service)),
      name,
      address: to,
      protocol: written["protocol"] ?? protocolOf(to, service),
    },
  ];
  const prefix = grant?.machine_prefix || `${app.slice(0, ID_PREFIX_MAX)}-`;
  const read = readDocument("machines", target?.id ?? prefix + randomBytes(4).toString("hex"), {
    app,
    region: model?.nodeId === deploy.publisher.nodeId ? model.region : deploy.region,
    state: "started",
    version: model?.version,
    services,
    checks: checksOf({ model, name, to, isKept: existing !== undefined }, request.check),
  });
  if (!read.ok) throw rejectedError(`the new machine is invalid: ${read.error.join("; ")}`);
  return { machine: read.value.document, isNew: existing === undefined, old };
}

/**
 * Returns the requested service, the only service of this host's machines, or the one to which the app's requests
 * go. Rejects unknown names, because such a deploy replaces nothing, and its script would then stop the process
 * that still serves.
 */
async function chooseService(
  deploy: Deploy,
  requested: string | undefined,
  { own, sample }: Readonly<Record<"own" | "sample", readonly Machine[]>>,
): Promise<string> {
  const { app, backend } = deploy;
  const stored = await backend.get("apps", app);
  const hostnames = await backend.list("hostnames", { appId: app, after: "", limit: SAMPLE_SIZE });
  if (stored === null && hostnames.length + sample.length === 0) await checkUnknownApp(deploy);
  const namesOf = (machines: readonly Machine[]): string[] =>
    machines
      .flatMap(({ services }) => services.map(({ name }) => name))
      .filter((name) => !name.startsWith(SITE_PATH_SERVICE));
  const ofHostnames = hostnames.flatMap((one) => printTarget(one).service ?? []);
  const ofApp = stored?.defaultService ? [stored.defaultService] : [];
  const lists = [namesOf(own), ofApp, ofHostnames, namesOf(sample)];
  if (requested !== undefined) {
    const isKnown =
      [own, sample]
        .flat()
        .some(({ services }) => services.some(({ name }) => name === requested)) ||
      ofHostnames.includes(requested) ||
      (stored !== null && useOf(stored, requested) === "named");
    if (isKnown || own.length === 0) return requested;
    // A restricted host cannot read the rules that lead to a new service.
    const fix = deploy.isRestricted ? "publish its first machine" : "first route requests to it";
    throw rejectedError(
      `${app} has no service ${requested}${didYouMean(requested, lists.flat()) || "."} To add the service, ${fix}`,
    );
  }
  const [name = MAIN_SERVICE, ...others] = new Set(lists.find((list) => list.length > 0));
  if (others.length === 0) return name;
  throw rejectedError(
    `${app} has the services ${[name, ...others].join(", ")}; select one with --service`,
  );
}

/** Only warns on a host without machines, which has no old process to stop. */
async function checkUnknownApp(deploy: Deploy): Promise<void> {
  const { app, backend, publisher, isRestricted, send } = deploy;
  // A restricted host cannot read apps or hostnames, and its grant rejects a wrong name.
  if (isRestricted) return;
  const machines = await backend.list("machines", {
    nodeId: publisher.nodeId,
    after: "",
    limit: 1_000,
  });
  const meant =
    (await backend.get("hostnames", app))?.appId ??
    closestName(app, new Set(machines.map(({ appId }) => appId)));
  const fix = `add a site that names it, or run "patina hostnames add HOSTNAME --app ${app}"`;
  const hint = meant === null ? "." : `; did you mean ${meant}?`;
  if (meant !== null || machines.length > 0)
    throw rejectedError(`there is no app ${app}${hint} To create the app, first ${fix}`);
  send({ warning: `no hostname in this cluster leads to the app ${app}; ${fix}` });
}

function assertNotDeclared({ publisher, app }: Deploy, id: string): void {
  const claim = publisher.origins.get(objectKey("machines", id))?.claim;
  if (!claim) return;
  const fix =
    claim.source === "files"
      ? `the file ${claim.unit} declares ${id}; change the address there`
      : claim.source === "docker"
        ? `a Docker container declares ${id}; start a new container with the same labels`
        : `a Consul service declares ${id}; register the new instance and deregister the old one`;
  throw rejectedError(`${fix}, and run "patina deploy ${app}" without --to`);
}

function assertReplaceable(old: readonly Machine[], name: string): void {
  const shared = old.find(({ services }) => services.length > 1);
  if (shared !== undefined) {
    const text = `${shared.id} has other services than ${name}, which the new machine would lack`;
    throw rejectedError(`${text}; replace it with patina publish and patina machines drain`);
  }
  const serving = old.filter((one) => isServing(one, name));
  if (new Set(serving.map(({ version }) => version)).size > 1)
    throw rejectedError(
      "the old machines have different versions; finish or abort the rollout, and remove its unused machines",
    );
}

function isStarting({ checks }: Machine): boolean {
  return checks.some(({ name }) => name === STARTING_CHECK.name);
}

function rankOf(machine: Machine, service: string): number {
  return Number(isServing(machine, service)) + Number(!isStarting(machine));
}

function isAt({ address, resolvedAddress }: ServiceDocument, wanted: string): boolean {
  return [address, resolvedAddress].some((one) => one && withIp(one) === withIp(wanted));
}

function withIp(address: string): string {
  return address.replace(/^localhost:/, "127.0.0.1:");
}

function printService({
  name,
  address,
  protocol,
  connectAs,
  softLimit,
  hardLimit,
}: ServiceDocument) {
  return {
    name,
    address,
    protocol,
    connect_as: connectAs,
    soft_limit: softLimit,
    hard_limit: hardLimit,
  };
}

/** Returns the old protocol, unless the scheme of a URL replaces it. `https://` keeps a variant such as `h2`. */
function protocolOf(to: string, old: ServiceDocument | undefined): string | undefined {
  const scheme = readServiceAddress(to)?.scheme ?? null;
  const isTls = HTTP_PROTOCOLS.get(old?.protocol ?? "")?.isTls === true;
  return scheme === null || (scheme === "https" && isTls) ? old?.protocol : undefined;
}

/** Returns the new machine's checks in the API's form. `path` replaces the path of an inherited HTTP check. */
function checksOf(
  {
    model,
    name,
    to,
    isKept,
  }: { model: Machine | undefined; name: string; to: string; isKept: boolean },
  path: string | undefined,
): unknown[] {
  const hostOf = (address: string) =>
    socketPathOf(address) === null ? splitHostPort(withIp(address)).host : null;
  const host = hostOf(readServiceAddress(to)?.address ?? "localhost:1");
  // On the same IP address, a check with its own port would probe the old process.
  const keepsPorts = host !== null && model?.services.every((one) => hostOf(one.address) !== host);
  const checks = (model?.checks ?? []).filter(
    ({ service, definition }) =>
      isKept ||
      (definition &&
        (service === name || service === "") &&
        (definition.port === null || keepsPorts)),
  );
  const probed = checks.filter(
    ({ service, definition }) => definition && service === name && definition.port === null,
  );
  if (path === undefined && checks.some(({ definition }) => definition))
    return checks.map(printCheck);
  const replaced =
    probed.find(({ definition }) => definition?.type === "http") ??
    probed.find((one) => one.name === CHECK_NAME);
  const own = {
    service: name,
    name: CHECK_NAME,
    ...(replaced && (printCheck(replaced) as object)),
  };
  return [
    ...checks.filter((one) => one !== replaced).map(printCheck),
    path === undefined ? { ...own, type: "tcp" } : { ...own, type: "http", path },
  ];
}

const CHECK_NAME = "health";
/** Number of machines and hostnames from which a host's first deploy infers the service. */
const SAMPLE_SIZE = 100;
/** Leaves room for the random part of an ID, and for the name of a restricted host. */
const ID_PREFIX_MAX = 64;
