/**
 * `patina rebuild`: restarts this host with an empty database and a new generation (cluster ID). A
 * worker host then republishes its machines from its own source of truth.
 *
 * Replicas of different generations do not exchange state, so bad data stays in the old generation.
 * The command is safe to repeat: a host that is already in the new generation only publishes.
 */
import { existsSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { setTimeout as wait } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import { rebuildMarkerOf } from "#proxy/table-builder/stream/rebuild-hold.ts";
import { createInCluster, storedClusterId } from "#replica/database/backup.ts";
import { replacedPath, stagedPath } from "#replica/database/database-files.ts";
import { stagedPartPath } from "#replica/database/staged-database.ts";
import { callApi, requireSuccess } from "../client/api-client.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print } from "../../terminal/output.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { switchOver } from "../client/switchover.ts";
import {
  apiTarget,
  clusterIdTarget,
  databaseTarget,
  nodeTarget,
  type GlobalOptions,
} from "../client/targets.ts";
import { publish } from "../apps/publish.ts";
import { runningOn } from "../run/upgrade.ts";
import { republishObjects } from "./republish-objects.ts";
import { readSavedObjects, saveObjects } from "./saved-objects.ts";

type RebuildOptions = GlobalOptions & {
  /** Path of a JSON file that lists all of this host's machines. */
  readonly from?: string;
  readonly perSecond: number;
  readonly token?: string;
  readonly yes?: boolean;
};

/**
 * Switches to an empty database, then publishes `from`. Throws `USAGE`, without changing anything,
 * if the user does not confirm.
 */
export async function rebuild(generation: number, options: RebuildOptions): Promise<void> {
  if (options.global === true && options.from !== undefined) {
    throw usageError(
      "--from does not apply with --global: each edge refills the global cluster with its" +
        " region's data automatically",
    );
  }
  const path = databaseTarget(options);
  const present = storedClusterId(path) ?? clusterIdTarget(options) ?? 0;
  if (present === generation && existsSync(path))
    print(`${path}: already at generation ${generation} (its cluster ID), so the database is kept`);
  else await startOver({ path, present, generation }, options);
  if (options.from === undefined) return;
  const api = apiTarget(options);
  await waitForApi(api);
  await publish(options.from, api, { perSecond: options.perSecond });
  await recordPublishedRows(options);
  // An edge removes the marker itself when it switches to the new routing table.
  if (runningOn(path, options) === "agent") rmSync(rebuildMarkerOf(path), { force: true });
}

/** Publishes the objects that a rebuild has saved in `file`, unless the cluster already has them. */
export async function republish(file: string, options: RebuildOptions): Promise<void> {
  const saved = readSavedObjects(file);
  const api = apiTarget(options);
  await waitForApi(api);
  await republishObjects(saved, api);
}

/** Marks this host's rebuild as complete. An edge stops waiting and routes by the rows it has. */
export async function finish(options: RebuildOptions): Promise<void> {
  const path = databaseTarget(options);
  const marker = rebuildMarkerOf(path);
  if (!existsSync(marker)) return print("no rebuild is in progress on this host");
  const plan =
    "this declares that the host has published all of its machines; an edge stops waiting" +
    " and routes only to the machines published so far";
  await confirm(plan, options);
  rmSync(marker, { force: true });
  if (runningOn(path, options) !== null) await recordPublishedRows(options);
  print("rebuild finished; an edge switches to the new routing table within a second");
}

/**
 * Records how many rows this host has published. Edges wait for this count from every worker host,
 * so that they know when they have received everything.
 */
async function recordPublishedRows(options: RebuildOptions): Promise<void> {
  const node = nodeTarget(options);
  if (node === null) return;
  const post = async (path: string, body: unknown): Promise<string> =>
    await requireSuccess(await callApi(apiTarget(options), { method: "POST", path, body }));
  // The first host of a new generation may be incomplete, and then rejects a write that reads tables.
  const [, line = "{}"] = (await post("/v1/queries", [COUNT_PUBLISHED_ROWS, [node, node]])).split(
    "\n",
  );
  const { row, error } = JSON.parse(line) as { row?: [number, [number]]; error?: string };
  if (row === undefined)
    throw new PatinaError("API_REFUSED", `cannot count this host's rows: ${error}`);
  await post("/v1/transactions", [[RECORD_PUBLISHED_ROWS, [node, row[1][0]]]]);
}

async function startOver(
  { path, present, generation }: { path: string; present: number; generation: number },
  options: RebuildOptions,
): Promise<void> {
  const plan =
    `this renames the database ${path} (generation ${present}) to ${replacedPath(path)} and` +
    ` starts generation ${generation} with an empty database; all data must be published` +
    " again";
  await confirm(plan, options);
  const marker = rebuildMarkerOf(path);
  const saved = saveObjects(path, present);
  await switchOver(path, options, {
    stage: () => {
      stageEmpty(path, generation);
      // The marker makes an edge wait for worker hosts, of which the global cluster has none.
      if (options.global !== true) writeFileSync(marker, `${generation}\n`);
    },
    rollBack: () => rmSync(marker, { force: true }),
  });
  if (saved === null) return;
  print(
    "saved the grants, certificates and check definitions; to publish them again, review the file" +
      ` and run: patina rebuild republish ${saved}${options.global === true ? " --global" : ""}`,
  );
}

/**
 * Creates an empty database under a temporary name and renames it, so that a partly written file is
 * never staged.
 */
function stageEmpty(path: string, generation: number): void {
  const part = stagedPartPath(path);
  const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  createInCluster({ path: part, ...extensions }, generation);
  for (const suffix of [".run", ""]) renameSync(`${part}${suffix}`, `${stagedPath(path)}${suffix}`);
  rmSync(`${part}.lock`, { force: true });
}

/** Waits until the API responds. A new process binds the API shortly after it has taken over. */
async function waitForApi(api: ReturnType<typeof apiTarget>): Promise<void> {
  for (let waitedMs = 0; ; waitedMs += POLL_INTERVAL_MS) {
    try {
      await (await callApi(api, { method: "GET", path: "/v1/status" })).text();
      return;
    } catch (error) {
      const canRetry = error instanceof PatinaError && waitedMs < API_TIMEOUT_MS;
      if (!canRetry) throw error;
    }
    await wait(POLL_INTERVAL_MS);
  }
}

const COUNT_PUBLISHED_ROWS = `
  SELECT (SELECT count(*) FROM patina_machines WHERE node_id = ?) +
    (SELECT count(*) FROM patina_hostnames WHERE node_id = ?)`;
/** An upsert, because the replica may not have created its own row yet. */
const RECORD_PUBLISHED_ROWS = `
  INSERT INTO patina_nodes (id, published_rows) VALUES (?, ?)
  ON CONFLICT (id) DO UPDATE SET published_rows = excluded.published_rows`;

const POLL_INTERVAL_MS = 100;
const API_TIMEOUT_MS = 30_000;
