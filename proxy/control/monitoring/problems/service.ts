/** Collects the problems of this host's sources, of the other hosts' sources, and of app settings. */
import { networkInterfaces } from "node:os";
import { isLoopbackHost, splitHostPort } from "#base/net/host-port.ts";
import { syntaxWarnings } from "#model/settings/foreign-syntax.ts";
import { CertificateAdvice } from "../../../certificates/certificate-advice.ts";
import { CONFIG_SYNTAX } from "../../../config/config-syntax.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import { readEdges } from "../../apps/objects/drain/machine-drains.ts";
import { OBJECTS_SERVICE } from "../../apps/objects/service.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import { ThreadBus } from "../../../threads/thread-bus.ts";
import { QUERY_GLOBAL } from "../dashboard/fleet/topics.ts";
import { AddressScan } from "./address-scan.ts";
import { PROBLEM_UPLINK_ROLE } from "./host-roles.ts";
import { watchLocalUsers } from "./local-user-scan.ts";
import type { Problem } from "../../problem.ts";
import { ProblemBoard } from "./problem-board.ts";
import { listRegionProblems } from "./region-problems.ts";
import { SettingWatch } from "./setting-watch.ts";

export const PROBLEMS_SERVICE: ControlService<ProblemBoard> = {
  name: "problems",
  start({ config, mode, cluster, replica, queryEdge, log, find, reportImpairment }) {
    const objects = find(OBJECTS_SERVICE);
    if (cluster === "global" || objects === null) return null;
    const { node } = config.replica;
    const isEdge = mode === "edge";
    const edge = {
      hasAcme: config.acme !== undefined,
      certificates: new CertificateAdvice(config),
      existsElsewhere: async (app: string) =>
        config.global !== undefined && (await hasGlobalRow(config, EXISTS_ELSEWHERE, [app, app])),
      defaults: config.proxy.app_defaults,
      runsElsewhere: config.global && ((app: string) => runsElsewhere(config, app)),
    };
    const settings = new SettingWatch({
      store: replica,
      node,
      edge: isEdge ? edge : null,
      backend: objects.publisher.backend,
      query: (statement) => replica.query(statement),
      async hasElsewhere(app, hostname) {
        if (config.global === undefined) return false;
        const claims = await queryEdge({ kind: "globalClaims", app, hostname });
        return claims?.hostnameApp === app;
      },
    });
    const listEdges = async () => (await readEdges(replica.store)).map(({ actorId }) => actorId);
    const uplink = find(PROBLEM_UPLINK_ROLE);
    const board = new ProblemBoard({
      node,
      isEdge,
      direct: replica.direct,
      listEdges,
      settings,
      listConflicts:
        isEdge && config.global !== undefined
          ? () => listRegionProblems(config.replica.region, queryEdge)
          : undefined,
      listAddresses: isEdge ? addressProblemsOf({ config, replica }) : undefined,
      onSource: (source, problems) => uplink?.setProblems(source, problems),
      log,
    });
    const report = (problems: readonly Problem[]): void => {
      board.set("local-users", problems);
      uplink?.setProblems("local-users", problems);
    };
    const configured = config.local_services.tcp_connect_as;
    objects.machineListeners.add(
      watchLocalUsers({ store: replica.store, node, configured, report }),
    );
    const ofConfig = configProblemsOf(config);
    if (ofConfig.length > 0) board.set("config", ofConfig);
    uplink?.status.subscribe((problems) => {
      board.set("uplink", problems);
      reportImpairment?.("uplink", uplink.status.outage);
    });
    return board;
  },
};

function configProblemsOf(config: PatinaConfig): Problem[] {
  const { node } = config.replica;
  return syntaxWarnings(CONFIG_SYNTAX, config).map(({ keys, warning }) => {
    const message = `The config of ${node} may not work as intended: ${keys.join(".")}: ${warning}`;
    return { kind: "setting", severity: "warning", subject: node, message };
  });
}

/** Returns undefined if the cluster cannot include another computer. */
function addressProblemsOf({ config, replica }: Pick<ControlContext, "config" | "replica">) {
  const { standalone, addr } = config.gossip;
  if (standalone || config.replica.engine !== "patina" || isLoopbackHost(splitHostPort(addr).host))
    return undefined;
  const scan = new AddressScan({
    store: replica.store,
    ownIps: () => [
      splitHostPort(replica.gossipAddress).host,
      ...Object.values(networkInterfaces()).flatMap((all = []) => all.map((one) => one.address)),
    ],
  });
  return () => scan.list();
}

/** Returns whether another region has machines of an app. The host must have a global replica. */
export function runsElsewhere(config: PatinaConfig, app: string): Promise<boolean> {
  return hasGlobalRow(config, RUNS_ELSEWHERE, [app, config.replica.region]);
}

/** Returns whether the global cluster has a host in another region. */
export function hasOtherRegions(config: PatinaConfig): Promise<boolean> {
  return hasGlobalRow(config, OTHER_REGIONS, [config.replica.region]);
}

async function hasGlobalRow(config: PatinaConfig, sql: string, params: string[]): Promise<boolean> {
  const bus = new ThreadBus(config);
  const query = bus.caller(QUERY_GLOBAL, GLOBAL_TIMEOUT_MS);
  const rows = query({ sql, params });
  return (await rows.finally(() => bus.close())).length > 0;
}

const RUNS_ELSEWHERE = "SELECT 1 FROM patina_region_apps WHERE app_id = ? AND region <> ? LIMIT 1";
const EXISTS_ELSEWHERE =
  "SELECT 1 FROM patina_region_apps WHERE app_id = ? UNION ALL SELECT 1 FROM patina_apps WHERE id = ? LIMIT 1";
const OTHER_REGIONS = "SELECT 1 FROM patina_nodes WHERE region NOT IN (?, '') LIMIT 1";
const GLOBAL_TIMEOUT_MS = 2_000;
