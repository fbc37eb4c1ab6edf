/** Publishes this host's apps, hostnames and machines, and serves the routes for all objects. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import type { DryRun } from "#replica/store/write/write-conditions.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { machineHostTest } from "../../../table-builder/routing-guards.ts";
import { CHECKS_SERVICE } from "../checks/service.ts";
import type {
  ControlContext,
  ControlService,
  ServiceRequest,
  ServiceRoute,
} from "../../service.ts";
import { AddressLimits } from "../tokens/address-limits.ts";
import { confineToApp } from "../tokens/app-backend.ts";
import { whileValid, withRevocation } from "../tokens/deletion-backends.ts";
import { listAppTokens, TOKENS_SERVICE } from "../tokens/service.ts";
import type { TokenState } from "../tokens/token-routes.ts";
import { chargeForSettings } from "../tokens/write-quota.ts";
import { recordingWrites } from "../tokens/history/recording-backend.ts";
import { OtherRegions } from "../tokens/other-regions.ts";
import { awaitMember, restrictToMachines } from "./restricted-backend.ts";
import { ABSENT_HOSTS_ROLE, MACHINE_UPLINK_ROLE } from "./host-roles.ts";
import { ACTION_ROUTES } from "./action-routes.ts";
import { BLOCK_LIST_ROUTES } from "./block-list-routes.ts";
import { listClosed } from "./closed-objects.ts";
import { asDryRun } from "./dry-run-backend.ts";
import { EdgeReports } from "./drain/edge-reports.ts";
import { MachineDrains, readEdges } from "./drain/machine-drains.ts";
import { GuardSweeper } from "./guard-sweeper.ts";
import { createLookup, NameResolver } from "./name-resolver.ts";
import { createObjectBackend, type ObjectBackend } from "./object-backend.ts";
import type { ObjectRequest, ObjectRoute } from "./object-request.ts";
import { OBJECT_ROUTES } from "./object-routes.ts";
import type { MachineListener } from "./own-services.ts";
import { LoopbackNames } from "./loopback-names.ts";
import { Publisher } from "./publisher.ts";
import { closeSettingsThreads } from "./settings-runner.ts";
import { withSuccession } from "./succession.ts";
import { asAdmin } from "./suspended-hostnames.ts";
import { forwardingOf } from "./write-hosts.ts";
import { LocalServices } from "./local-services.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";

export interface Objects {
  readonly publisher: Publisher;
  /** The backend of the API's routes. */
  readonly backend: ObjectBackend;
  readonly listClosed: ObjectRequest["listClosed"];
  readonly regions: OtherRegions;
  readonly machineListeners: Set<MachineListener>;
  readonly addresses: AddressLimits;
  readonly targets: LocalTargets;
  readonly reservedDomains: readonly string[];
  /** Returns the scoped tokens, whose service starts after this one but before the API. */
  readonly findTokens: () => TokenState | null;
}

export const OBJECTS_SERVICE: ControlService<Objects> = {
  name: "objects",
  routes: [...OBJECT_ROUTES, ...ACTION_ROUTES, ...BLOCK_LIST_ROUTES].map(withConfinedBackend),
  describe: () => import("./operations.ts"),
  async start(context) {
    const { config, replica, log, find, resources } = context;
    const { store, direct, versions } = replica;
    resources.defer(closeSettingsThreads);
    const routing = config.routing;
    const dns = config.sources.dns;
    const protectsLiveOwners = routing.owner_writes_only && !routing.take_over_live_owners;
    const drains = openDrains(context);
    resources.defer(() => drains.close());
    const uplink = find(MACHINE_UPLINK_ROLE);
    const machineListeners = new Set<MachineListener>();
    const local = createObjectBackend({
      settings: APP_SETTINGS,
      appDefaults: config.proxy.app_defaults,
      store,
      versions,
      awaitEdges: (...args) => drains.wait(...args),
      isProtectedOwner: (actorId) => protectsLiveOwners && direct.members().includes(actorId),
      onCommit: (commit) => replica.committed(commit),
      onMachine: (machine) => {
        find(CHECKS_SERVICE)?.runner.machineWritten(machine);
        for (const listener of machineListeners) listener(machine);
      },
      stamp: () => replica.stamp(),
      log,
    });
    const targets = new LocalTargets(config, context.stateFolder);
    const regions = openOtherRegions(context);
    resources.defer(() => regions.close());
    const publisher = await Publisher.open({
      backend: uplink === null ? local : restrictToMachines(local, uplink),
      store,
      nodeId: config.replica.node,
      appDefaults: config.proxy.app_defaults,
      awaitComplete: async () => {
        if (replica.completeness.state === "incomplete") await replica.completeness.awaitComplete();
      },
      hasEdgeDefault: (names) => regions.hasEdgeDefault(names),
      local: new LocalServices(config, targets),
      expiredHosts: {
        hasExpired: (name) => find(ABSENT_HOSTS_ROLE)?.hosts.hasExpired(name) === true,
        isTurnToSucceed: (name) => find(ABSENT_HOSTS_ROLE)?.hosts.isTurnToSucceed(name) === true,
      },
      resolver: new NameResolver({
        lookup: createLookup(dns.servers),
        isMachineHost: machineHostTest(routing),
        cacheMs: dns.interval_ms,
      }),
      loopbackNames: await LoopbackNames.open(`${config.db.path}.loopback-names`),
      write: async (statements) => {
        const { commit } = await store.transact(statements, replica.stamp());
        if (commit) replica.committed(commit);
        find(CHECKS_SERVICE)?.runner.committed(commit);
        for (const listener of machineListeners) listener();
      },
      log,
    });
    const listTokens = () => listAppTokens(find(TOKENS_SERVICE));
    const addresses = new AddressLimits({ config, targets, store, publisher, listTokens, log });
    resources.defer(() => addresses.stop());
    machineListeners.add(addresses.machineWritten);
    const sweeper = new GuardSweeper({
      backend: publisher.backend,
      store,
      onContested: (appId) => publisher.records.notify("apps", appId),
      defaults: config.proxy.app_defaults,
      log,
    });
    resources.defer(() => sweeper.stop());
    const appWatch = await watchKeys(store, "apps", {
      onKeys: (keys) => sweeper.rowsChanged(keys.map(([id]) => String(id))),
    });
    resources.defer(() => appWatch?.close());
    resources.use(followNames(publisher, dns.interval_ms, log));
    resources.use(reviewCordons(publisher, log));
    return {
      publisher,
      backend: uplink === null ? publisher.backend : awaitMember(publisher.backend, uplink),
      listClosed: (kind, ids) => listClosed(store, kind, ids),
      regions,
      machineListeners,
      addresses,
      targets,
      reservedDomains: [
        ...(config.api.reserved_domains ?? []),
        ...config.certificates.internal_zones,
      ],
      findTokens: () => find(TOKENS_SERVICE),
    };
  },
};

function openDrains({
  replica,
  countInFlight,
  queryEdge,
  log,
  find,
}: ControlContext): MachineDrains {
  const { store, direct, versions } = replica;
  const reports = countInFlight && new EdgeReports({ store, versions, countInFlight, queryEdge });
  return new MachineDrains({
    store,
    direct,
    listUnlistedEdges: () => find(ABSENT_HOSTS_ROLE)?.hosts.unlistedEdges ?? [],
    report: reports && ((poll) => reports.report(poll)),
    log,
  });
}

function openOtherRegions(context: ControlContext): OtherRegions {
  const { config, mode, cluster, replica, synced, queryEdge, log } = context;
  const isRegional = cluster !== "global" && config.global !== undefined;
  let isCatchingUp = config.gossip.bootstrap.length > 0;
  void synced.then(() => (isCatchingUp = false));
  return new OtherRegions({
    role: mode !== "edge" ? "worker" : isRegional ? "regional" : "single",
    defaultNames: Object.keys(config.proxy.app_defaults),
    isCatchingUp: () => isCatchingUp,
    direct: replica.direct,
    listEdges: () => readEdges(replica.store),
    queryEdge,
    log,
  });
}

function followNames(publisher: Publisher, periodMs: number, log: Logger): PeriodicTask {
  const text = "could not store a changed address, and will retry";
  const report = (error: unknown) => log.warn?.("dns-not-written", `${text}: ${errorText(error)}`);
  return every(periodMs, () => publisher.addresses.followNames(), report);
}

function reviewCordons({ cordons }: Publisher, log: Logger): PeriodicTask {
  const text = "could not review the cordons of reused addresses, and will retry";
  const report = (error: unknown) => log.warn?.("checks-not-kept", `${text}: ${errorText(error)}`);
  return every(CORDON_REVIEW_MS, () => cordons.review(), report);
}

function withConfinedBackend(route: ObjectRoute): ServiceRoute<Objects> {
  return {
    ...route,
    ...forwardingOf(route),
    handle: (request, objects) => route.handle(objectRequestOf(request, objects)),
  };
}

export function objectRequestOf(
  request: ServiceRequest,
  objects: Objects,
  dryRun?: DryRun,
): ObjectRequest {
  return {
    ...request,
    backend: backendFor(request.token, objects, dryRun),
    listClosed: objects.listClosed,
    hasDefaultAuth: () => objects.publisher.hasDefaultAuth(),
  };
}

/** Returns the object backend for a request, which for an app token contains only that app. */
export function backendFor(
  token: ServiceRequest["token"],
  objects: Objects,
  dryRun?: DryRun,
): ObjectBackend {
  const { publisher, regions, addresses, reservedDomains, findTokens } = objects;
  const state = findTokens();
  const backend = dryRun
    ? asDryRun(objects.backend, dryRun)
    : recordingWrites(objects.backend, token, state?.history);
  if (token?.scope !== "app")
    return withRevocation(withSuccession(asAdmin(backend), publisher.expiredHosts), state);
  const reserved = { domains: reservedDomains, listTokens: () => listAppTokens(state) };
  const charged = chargeForSettings(whileValid(backend, token, state), token);
  return confineToApp(charged, token, regions, addresses, reserved);
}

const CORDON_REVIEW_MS = 5_000;
