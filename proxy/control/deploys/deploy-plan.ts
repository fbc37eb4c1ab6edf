/** Decides which machines a deploy replaces. For a deploy to an address, it builds the new machine from them. */
import { randomBytes } from "node:crypto";
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { closestName, didYouMean } from "#base/text/did-you-mean.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { socketPathOf } from "#model/rows/service-via.ts";
import type { MachineDocument, ServiceDocument } from "#replica/store/write/objects.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import { readDocument } from "../apps/objects/documents/documents.ts";
import { printTarget } from "../apps/objects/documents/hostname-target.ts";
import { printCheck } from "../apps/objects/documents/print-object.ts";
import {
  expandBackend,
  readServiceAddress,
  SERVICE_ADDRESS_FORM,
  type ServiceAddress,
} from "../apps/objects/documents/service-address.ts";
import { namesVersion, useOf } from "../apps/objects/documents/service-use.ts";
import { assertServicesGranted } from "../apps/tokens/app-limits.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import {
  type Deploy,
  type DeployPlan,
  hasHostnames,
  listOwnMachines,
  rejectedError,
} from "./deploy.ts";
import { isServing, isStarting, type Machine } from "./machine-health.ts";
import { copyToApp } from "./moved-machines.ts";
import type { DeployRequest } from "./operations.ts";

type AddressRequest = DeployRequest & { readonly to: string };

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
  const written = expandBackend(request.to.trim());
  // App tokens cannot publish DNS names.
  const to = grant ? withIp(written.address) : written.address;
  const parsed = readServiceAddress(to);
  if (parsed === null)
    throw rejectedError(
      `the new machine is invalid: its address must be a port, ${SERVICE_ADDRESS_FORM}`,
    );
  const isTarget = ({ services }: Machine) =>
    services.some((one) => one.name === name && isAt(one, parsed.address));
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
      protocol: written.protocol ?? protocolOf(parsed, service),
    },
  ];
  const prefix = grant?.machine_prefix || `${app.slice(0, ID_PREFIX_MAX)}-`;
  const read = readDocument("machines", target?.id ?? prefix + randomBytes(4).toString("hex"), {
    app,
    region: model?.nodeId === deploy.publisher.nodeId ? model.region : deploy.region,
    state: "started",
    version: request.version ?? model?.version,
    services,
    checks: checksOf(
      { model, name, to: parsed.address, isKept: existing !== undefined },
      request.check,
    ),
  });
  if (!read.ok) throw rejectedError(`the new machine is invalid: ${read.error.join("; ")}`);
  const machine = read.value.document;
  if (model && machine.version !== model.version) await assertNotRouted(deploy, [model, machine]);
  if (grant !== null) assertServicesGranted(grant, machine);
  return { next: [{ machine, isNew: existing === undefined, isAdmitted: false }], old };
}

/** Plans the deploy of `patina apply`, which names the old machines and the ones that stay, and sends the new ones. */
export async function planReplacement(deploy: Deploy, request: DeployRequest): Promise<DeployPlan> {
  const { wait_for: kept = [], publish = [], replace = [] } = request;
  const own = await listOwnMachines(deploy);
  const added = readMachines(deploy, publish).map((machine) => {
    if (own.some((one) => one.id === machine.id && !isStarting(one)))
      throw rejectedError(`${machine.id} is not a new machine of ${deploy.app}`);
    return { machine, isNew: true, isAdmitted: false };
  });
  const next = [
    ...added,
    // A machine that an earlier deploy has cordoned returns to service, but one that the operator has cordoned does not.
    ...own
      .filter(({ id }) => kept.includes(id))
      .map((machine) => ({
        machine,
        isNew: false,
        isAdmitted: !request.replace || !deploy.publisher.cordons.ofHandover(machine.id),
      })),
  ];
  if (next.length === 0) throw new PatinaError("DEPLOY_FAILED", "the machines are not published");
  const machines = next.map(({ machine }) => machine);
  const others = own.filter(({ id }) => !machines.some((one) => one.id === id));
  const old = others.filter(({ id }) => replace.includes(id));
  for (const { id } of old) assertNotDeclared(deploy, id);
  const absent = replace.filter((id) => !own.some((one) => one.id === id));
  const { copies, removed } = await copyFromOtherApps(deploy, absent, machines);
  old.push(...copies.filter(({ id }) => !replace.includes(id)));
  const services = request.replace ? machines.flatMap((one) => one.services) : [];
  const previous = old.length > 0 ? old : others;
  return { next, old, previous, removed, services: services.map(({ name }) => name) };
}

/** Validates the machines in a request's `publish`. */
export function readMachines(
  { app }: Deploy,
  publish: NonNullable<DeployRequest["publish"]>,
): MachineDocument[] {
  return publish.map(({ id, ...body }) => {
    const read = readDocument("machines", id, body);
    if (!read.ok) throw rejectedError(`the machine ${id} is invalid: ${read.error.join("; ")}`);
    if (read.value.document.appId !== app)
      throw rejectedError(`${id} is not a new machine of ${app}`);
    return read.value.document;
  });
}

/** Copies the replaced machines whose app has lost all its hostnames. Also returns those that no longer exist. */
async function copyFromOtherApps(
  deploy: Deploy,
  ids: readonly string[],
  next: readonly MachineDocument[],
) {
  const { app, backend, publisher } = deploy;
  const copies: Machine[] = [];
  const removed: Pick<Machine, "id" | "services">[] = [];
  for (const id of ids) {
    const stored = await backend.get("machines", id);
    if (stored === null) removed.push({ id, services: [] });
    if (stored?.nodeId !== publisher.nodeId || (await hasHostnames(deploy, stored.appId))) continue;
    assertNotDeclared(deploy, id);
    const copyId = await copyToApp(publisher, stored, { appId: app, next, isCordoned: true });
    const copy = copyId === null ? null : await backend.get("machines", copyId);
    if (copy !== null) copies.push(copy);
  }
  return { copies, removed };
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
  const [name = "web", ...others] = new Set(lists.find((list) => list.length > 0));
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

/** Throws if a split or rule names one of the machines' versions, because the new one might then get no requests. */
async function assertNotRouted(
  { app, publisher }: Deploy,
  machines: readonly MachineDocument[],
): Promise<void> {
  const stored = await publisher.backend.get("apps", app);
  const version = machines.find(
    (one) => stored && one.version && namesVersion(stored, one.version),
  )?.version;
  if (version !== undefined)
    throw rejectedError(
      `a traffic split or routing rule of ${app} names the version ${version}; remove it first, or change the version with a rollout`,
    );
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
function protocolOf(
  { scheme }: ServiceAddress,
  old: ServiceDocument | undefined,
): string | undefined {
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
  const host = hostOf(to);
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
