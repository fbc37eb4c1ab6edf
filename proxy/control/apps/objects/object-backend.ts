/**
 * Reads and writes apps, hostnames, machines and nodes in the store. Each commit is reported to the
 * replica in the same event-loop iteration in which the store responds.
 */
import { PortConflicts } from "#model/conditions/port-conflicts.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { LostRule } from "#model/rows/lost-rules.ts";
import { rulesOfColumn } from "#model/settings/protected-settings.ts";
import type { SettingsPatch } from "#model/settings/settings-patch.ts";
import type { SettingsSchema } from "#model/settings/settings-schema.ts";
import type { ApiBackend } from "#replica/api/api-types.ts";
import { storeError } from "#replica/store/errors.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type {
  AppDocument,
  DocumentByKind,
  ListRequest,
  MachineDocument,
  ObjectKind,
  StoredObject,
} from "#replica/store/write/objects.ts";
import type { ObjectAction, WriteConditions } from "#replica/store/write/write-conditions.ts";
import type { ActorId, LocalCommit } from "#replica/types.ts";
import { listInRanges } from "./owned-objects.ts";
import { runSettingsTask } from "./settings-runner.ts";
import type { EdgeGoal } from "./drain/drain-message.ts";
import type { DrainResult } from "./drain/machine-drains.ts";

/** Result of a put or delete. `version` is the version it created, or null if nothing changed. */
export interface ObjectWriteResult {
  readonly version: number | null;
  /** For a delete or an action, whether the object existed. */
  readonly existed: boolean;
  /** For a put of a machine, the default service of its app, or null if there is none. */
  readonly defaultService?: string | null;
  /** Warnings for the client, such as that no member has confirmed a restricted host's write. */
  readonly warnings?: readonly string[];
}

/** Operations on objects. Any of them may reject with a store `PatinaError`. */
export interface ObjectBackend extends Pick<ApiBackend, "actorId" | "versions"> {
  /** Defines the settings that apps can have. */
  readonly settings: SettingsSchema;
  put<Kind extends ObjectKind>(
    kind: Kind,
    document: DocumentByKind[Kind],
    conditions?: WriteConditions,
  ): Promise<ObjectWriteResult>;
  /**
   * `authorize` marks a customer's patch. It receives the `settings` column before and after the patch, and
   * rejects to deny it.
   */
  patchApp(
    id: string,
    patch: SettingsPatch,
    authorize?: (columns: { before: string | null; after: string | null }) => Promise<void>,
  ): Promise<ObjectWriteResult>;
  remove(kind: ObjectKind, id: string, conditions?: WriteConditions): Promise<ObjectWriteResult>;
  act(action: ObjectAction, conditions?: WriteConditions): Promise<ObjectWriteResult>;
  /** Returns the access rules that apps have lost, as far as the sweep of guards has found them. */
  readLostRules(): Promise<readonly LostRule[]>;
  /**
   * Waits until the edges have reached `goal`, or without one, until they have drained a cordoned machine.
   * See `MachineDrains.wait`.
   */
  awaitEdges(machineId: string, signal: AbortSignal, goal?: EdgeGoal): Promise<DrainResult>;
  get<Kind extends ObjectKind>(kind: Kind, id: string): Promise<StoredObject<Kind> | null>;
  list<Kind extends ObjectKind>(
    kind: Kind,
    request: ListRequest,
  ): Promise<readonly StoredObject<Kind>[]>;
}

interface ObjectBackendOptions extends Pick<ObjectBackend, "settings" | "versions" | "awaitEdges"> {
  readonly store: StoreClient;
  /** Returns whether this host must not take over the objects of the host with this actor ID. */
  readonly isProtectedOwner: (actorId: ActorId) => boolean;
  /** Receives an alert for each rejected claim to a port that another app has. */
  readonly log?: Logger;
  /** Called for each commit, in version order. Must not throw. */
  readonly onCommit: (commit: LocalCommit) => void;
  /** Called after a machine has been written. A deleted machine has no services or checks. */
  readonly onMachine?: (machine: Pick<MachineDocument, "id" | "services" | "checks">) => void;
  /** Returns a new NTP64 timestamp from the replica's hybrid logical clock. */
  readonly stamp: () => bigint;
}

export function createObjectBackend(options: ObjectBackendOptions): ObjectBackend {
  const { store, stamp } = options;
  const reportCommit = (commit: LocalCommit | null): number | null => {
    if (commit !== null) options.onCommit(commit);
    return commit?.version ?? null;
  };
  const checkTakeOver = async (owner: string): Promise<void> => {
    const node = await store.getObject("nodes", owner);
    if (node === null || !options.isProtectedOwner(node.actorId.toLowerCase())) return;
    const text =
      `node ${owner} is up, so routing.owner_writes_only protects its objects; send the request` +
      " to that node, stop it, or set routing.take_over_live_owners on this host";
    throw storeError("STORE_OWNER", text);
  };
  const ports = options.log && new PortConflicts(options.log);
  const reportPortConflict = (error: unknown): never => {
    if (error instanceof PatinaError && error.details["port"] !== undefined)
      ports?.raise(error.message, error.details);
    throw error;
  };
  return {
    actorId: store.actorId,
    versions: options.versions,
    awaitEdges: options.awaitEdges,
    act: async (action, conditions) => {
      if (conditions?.takeOverFrom !== undefined && conditions.isReleased !== true)
        await checkTakeOver(conditions.takeOverFrom);
      const { commit, existed } = await store.actOnObject(action, stamp(), conditions);
      return { version: reportCommit(commit), existed };
    },
    settings: options.settings,
    put: async (kind, document, conditions) => {
      if (conditions?.takeOverFrom !== undefined) await checkTakeOver(conditions.takeOverFrom);
      if (kind === "machines") {
        const written = await store.putMachine(document as MachineDocument, stamp(), conditions);
        const version = reportCommit(written.commit);
        // Check definitions can change without creating a version.
        options.onMachine?.(document as MachineDocument);
        return { version, existed: true, defaultService: written.defaultService };
      }
      const routes = kind === "apps" ? await inspectRoutes(document) : {};
      const putting = store.putObject(kind, document, stamp(), { ...conditions, ...routes });
      const version = reportCommit(
        await (kind === "hostnames" ? putting.catch(reportPortConflict) : putting),
      );
      if (kind === "hostnames" && isPortClaim(document.id) && "appId" in document)
        ports?.claimed(document.appId);
      return { version, existed: true };
    },
    patchApp: async (id, patch, authorize) => {
      // The store has no settings schema, so the patch is applied here. It is applied again if
      // another write changed the settings in the meantime.
      for (let attempt = 0; attempt < PATCH_ATTEMPTS_MAX; attempt += 1) {
        const swap = await prepareSwap(store, id, patch, authorize);
        const { commit, result } = await store.patchApp(id, swap, stamp());
        if (result !== "stale")
          return { version: reportCommit(commit), existed: result === "written" };
      }
      throw storeError("STORE_BUSY", `other writes keep changing the app ${id}; retry the patch`);
    },
    remove: async (kind, id, conditions) => {
      if (conditions?.takeOverFrom !== undefined) await checkTakeOver(conditions.takeOverFrom);
      const { commit, existed } = await store.deleteObject(kind, id, stamp(), conditions);
      const version = reportCommit(commit);
      if (kind === "hostnames") ports?.released(id);
      if (kind === "machines") options.onMachine?.({ id, services: [], checks: [] });
      return { version, existed };
    },
    readLostRules: () => store.readLostRules(),
    get: (kind, id) => store.getObject(kind, id),
    list: (kind, request) => listInRanges(store, kind, request),
  };
}

/** Returns an app's current `settings` column, and the column after a patch. */
async function prepareSwap(
  store: StoreClient,
  ...[id, patch, authorize]: Parameters<ObjectBackend["patchApp"]>
) {
  const before = (await store.getObject("apps", id))?.settings ?? null;
  const texts = [before, JSON.stringify(patch.set), JSON.stringify(patch.unset)];
  const after = await runSettingsTask("applyPatch", { before, patch }, { texts, payer: id });
  if (!after.ok) throw storeError("STORE_OBJECT", after.error);
  await authorize?.({ before, after: after.value });
  const isOfCustomer = authorize !== undefined;
  const unset = isOfCustomer
    ? []
    : patch.unset.flatMap(({ name, key }) => (key === null ? name : []));
  const routes = await inspectRoutes({ id, settings: after.value }, id);
  return { before, after: after.value, isOfCustomer, unset, ...routes };
}

/** The store has no settings schema, but a merge must not close an app for rules that only choose a backend. */
async function inspectRoutes(
  { id, settings = null }: Pick<AppDocument, "id" | "settings">,
  payer?: string,
) {
  if (!rulesOfColumn(settings).includes("routes")) return {};
  const options = { texts: [settings], payer };
  return {
    hasBlockingRoutes: await runSettingsTask("hasBlockingRoutes", { id, settings }, options),
  };
}

/** An attempt fails only if another write succeeds, so this covers the largest burst that the API admits. */
const PATCH_ATTEMPTS_MAX = 200;
