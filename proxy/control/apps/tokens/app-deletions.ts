/**
 * Revokes an app's tokens after an explicit deletion of the app, so that they cannot reach the next app with its ID.
 *
 * Each deletion leaves a replicated record, which an offline host receives when it returns. A token stores the
 * records that existed when it was created, and any other record revokes it. The hosts' clocks therefore do not matter.
 */
import { randomUUID } from "node:crypto";
import { z } from "zod";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import {
  DELETION_PREFIX,
  deletionKeyOf,
  deletionOfRecord,
  deletionTimeOf,
} from "#model/rows/app-deletions.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { PAGE_ROWS, TableFollower } from "#replica/store/thread/table-follower.ts";
import type { DirectMessages } from "#replica/types.ts";
import { evenPauses, RequestChannel } from "../../request-channel.ts";
import { jsonTopic } from "../../request-topic.ts";
import type { ApiTokens } from "./api-tokens.ts";
import type { ClusterTokens } from "./cluster/cluster-tokens.ts";

interface AppDeletionsOptions {
  readonly store: Pick<StoreClient, "watchTable" | "select" | "getObject">;
  readonly direct: Pick<DirectMessages, "send" | "listen">;
  /** Rejects if this host lacks the cluster's data for too long. */
  readonly awaitRows: () => Promise<void>;
  readonly node: string;
  /** Null if this host has no scoped tokens, and only responds to other hosts. */
  readonly tokens: ApiTokens | null;
  readonly cluster?: Pick<ClusterTokens, "apps" | "applyDeletions"> | null;
  readonly log: Logger;
}

export class AppDeletions {
  readonly #options: AppDeletionsOptions;
  readonly #channel: RequestChannel<z.infer<typeof requestSchema>, z.infer<typeof responseSchema>>;
  readonly #follower: TableFollower;

  private constructor(options: AppDeletionsOptions) {
    const { store, direct, log } = options;
    this.#options = options;
    this.#channel = new RequestChannel(TOPIC, {
      direct,
      serve: async ({ id, app }) => [{ id, deletions: (await this.#read([app])).get(app) ?? [] }],
      log,
    });
    this.#follower = new TableFollower({
      store,
      table: "apps",
      readAll: () =>
        this.revokeEnded([
          ...(options.tokens?.apps ?? []),
          ...(options.cluster?.apps.keys() ?? []),
        ]),
      readKeys: (keys) => this.revokeEnded(deletedAppsIn(JSON.parse(keys) as unknown[][])),
      onError(error, times) {
        const text = `cannot revoke the tokens of deleted apps; retrying: ${errorText(error)}`;
        if (times > 0) log.warn?.("deleted-app-tokens-not-revoked", text, { times });
      },
    });
  }

  /** Resolves when the tokens of the apps that were deleted earlier are rejected, unless the store fails. */
  static async start(options: AppDeletionsOptions): Promise<AppDeletions> {
    const deletions = new AppDeletions(options);
    if (!options.tokens && !options.cluster) return deletions;
    await deletions.#follower.start();
    // The follower reports a failure, and retries without delaying the host's startup.
    await deletions
      .revokeEnded(options.tokens?.apps ?? [])
      .catch(() => void deletions.#follower.restart());
    return deletions;
  }

  /**
   * Returns the deletions that a new token must survive. If another host owns the app, it may have deleted the
   * app a moment ago, so it is queried too. Rejects with `STORE_INCOMPLETE`.
   */
  async listPast(app: string): Promise<string[]> {
    const { store, node, awaitRows } = this.#options;
    await awaitRows();
    const owner = (await store.getObject("apps", app))?.nodeId ?? node;
    const host = owner === node ? null : await store.getObject("nodes", owner);
    const targets = host === null ? [] : [host.actorId.toLowerCase()];
    const response = await this.#channel.call(targets, { id: randomUUID(), app }, CALL);
    const local = (await this.#read([app])).get(app) ?? [];
    return [...new Set([...local, ...(response?.deletions ?? [])])];
  }

  /** Revokes the tokens that these apps had before a deletion. */
  async revokeEnded(apps: Iterable<string>): Promise<void> {
    const { tokens, cluster } = this.#options;
    const withTokens = [...apps].filter((app) => tokens?.apps.has(app) || cluster?.apps.has(app));
    if (withTokens.length === 0) return;
    const deletions = await this.#read(withTokens);
    cluster?.applyDeletions(deletions);
    if (withTokens.some((app) => tokens?.apps.has(app))) await tokens?.applyDeletions(deletions);
  }

  /** Returns the Unix milliseconds before which an app's records belong to an earlier app with its ID. */
  async startOf(app: string): Promise<number> {
    const deletions = (await readDeletions(this.#options.store, [app])).get(app) ?? [];
    return Math.max(0, ...deletions.map((id) => deletionTimeOf(id) || 0));
  }

  stop(): void {
    this.#follower.stop();
    this.#channel.close();
  }

  /** Returns the IDs of each app's deletions. A token that knows a deletion's start survives its end. */
  async #read(apps: readonly string[]): Promise<Map<string, string[]>> {
    const records = await readDeletions(this.#options.store, apps);
    return new Map(
      Array.from(records, ([app, ids]) => [app, [...new Set(ids.map(deletionOfRecord))]]),
    );
  }
}

/** Returns the IDs of each app's deletion records. */
export async function readDeletions(
  store: Pick<StoreClient, "select">,
  apps: readonly string[],
): Promise<Map<string, string[]>> {
  const byApp = new Map(apps.map((app) => [app, [] as string[]]));
  for (let at = 0; at < apps.length; at += PAGE_ROWS) {
    const page = JSON.stringify(apps.slice(at, at + PAGE_ROWS));
    for (const [id] of await store.select(RECORDS, [page])) {
      const { appId, deletionId } = deletionKeyOf(String(id));
      byApp.get(appId)?.push(deletionId);
    }
  }
  return byApp;
}

/** Returns the apps whose deletions are among these keys of `apps`. */
export function deletedAppsIn(keys: readonly (readonly unknown[])[]): string[] {
  const ids = keys.map(([id]) => String(id)).filter((id) => id.startsWith(DELETION_PREFIX));
  return [...new Set(ids.map((id) => deletionKeyOf(id).appId))];
}

const RECORDS = `SELECT r.id FROM json_each(?) a CROSS JOIN patina_apps r
  ON r.id > '${DELETION_PREFIX}' || a.value || '/' AND r.id < '${DELETION_PREFIX}' || a.value || '0'`;
const requestSchema = z.object({ id: z.string().max(64), app: z.string().max(128) });
const responseSchema = z.object({ id: z.string(), deletions: z.array(z.string()) });
const TOPIC = jsonTopic("deletions", requestSchema, responseSchema);
/** One second in total, which is longer than a round trip between any two regions. */
const CALL = { pausesMs: evenPauses(4, 250) };
