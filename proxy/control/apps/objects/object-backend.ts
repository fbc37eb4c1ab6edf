/**
 * Reads and writes apps, hostnames, machines and nodes in the store. Each commit is reported to the
 * replica in the same event-loop iteration in which the store responds.
 */
import { PortConflicts } from "#model/conditions/port-conflicts.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { ACCESS_SETTINGS } from "#model/settings/access-settings.ts";
import type { SettingsPatch } from "#model/settings/settings-patch.ts";
import type { AppSettings, SettingsSchema } from "#model/settings/settings-schema.ts";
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
import {
  assertExpected,
  type ObjectAction,
  type WriteConditions,
} from "#replica/store/write/write-conditions.ts";
import type { ActorId, LocalCommit } from "#replica/types.ts";
import type { Permission } from "../../../filters/access-resolution.ts";
import { resolveObject, SeenAccess } from "./access-checks.ts";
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

interface PutConditions extends WriteConditions {
  /** Limits what a source's write of an app may weaken. */
  readonly permission?: Permission;
}

/** Operations on objects. Any of them may reject with a store `PatinaError`. */
export interface ObjectBackend extends Pick<ApiBackend, "actorId" | "versions"> {
  /** Defines the settings that apps can have. */
  readonly settings: SettingsSchema;
  /** True if the store rolls back every write of this backend. */
  readonly isDryRun?: boolean;
  put<Kind extends ObjectKind>(
    kind: Kind,
    document: DocumentByKind[Kind],
    conditions?: PutConditions,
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
  /** The value of `proxy.app_defaults`. */
  readonly appDefaults?: AppSettings;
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
  const { store, stamp, appDefaults } = options;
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
        if (!conditions?.dryRun) options.onMachine?.(document as MachineDocument);
        return { version, existed: true, defaultService: written.defaultService };
      }
      const checked =
        kind === "apps"
          ? await checkAppPut(options, document, conditions)
          : { document, conditions };
      const putting = store.putObject(kind, checked.document, stamp(), checked.conditions);
      const isRoute = kind === "hostnames" && !conditions?.dryRun;
      const version = reportCommit(await (isRoute ? putting.catch(reportPortConflict) : putting));
      if (isRoute && isPortClaim(document.id) && "appId" in document)
        ports?.claimed(document.appId);
      return { version, existed: true };
    },
    patchApp: async (id, patch, authorize) => {
      // The store has no settings schema, so the patch is applied here. It is applied again if
      // another write changed the settings in the meantime.
      for (let attempt = 0; attempt < PATCH_ATTEMPTS_MAX; attempt += 1) {
        const swap = await prepareSwap(options, id, patch, authorize);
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
      if (conditions?.dryRun) return { version, existed };
      if (kind === "hostnames") ports?.released(id);
      if (kind === "machines") options.onMachine?.({ id, services: [], checks: [] });
      return { version, existed };
    },
    get: async (kind, id) => {
      const stored = await store.getObject(kind, id);
      return stored && (await resolveObject<typeof kind>(stored, appDefaults));
    },
    list: async (kind, request) => {
      const all = await listInRanges(store, kind, request);
      return kind === "apps"
        ? Promise.all(all.map((one) => resolveObject<typeof kind>(one, appDefaults)))
        : all;
    },
  };
}

/** Checks a source's or a customer's app against the access settings that apply. An admin may weaken anything. */
async function checkAppPut<Document extends Pick<AppDocument, "id" | "settings">>(
  { store, appDefaults }: ObjectBackendOptions,
  document: Document,
  { permission, ...conditions }: PutConditions = {},
): Promise<{ document: Document; conditions: WriteConditions }> {
  const { id: appId, settings: next = null } = document;
  const { ofCustomer, expected, takeOverFrom } = conditions;
  if (permission === undefined && ofCustomer === undefined) return { document, conditions };
  const stored = await store.readAccess(appId);
  const seen = await SeenAccess.of(stored, { appId, defaults: appDefaults });
  assertExpected(stored.hasRow ? { settings: seen.settings } : null, expected);
  const unchanged = { ...conditions, expected: { settings: stored.column } };
  // The store rejects a write to another host's app with a more useful error.
  const isForeign = stored.otherOwner !== null && stored.otherOwner !== takeOverFrom;
  if (!seen.isKeptBy(next) && !isForeign) {
    const access = await seen.replace(next, permission ?? { names: [] });
    return { document, conditions: { ...unchanged, access } };
  }
  const { settings, access } = seen.keep(next);
  return { document: { ...document, settings }, conditions: { ...unchanged, access } };
}

/** Returns an app's current `settings` column, and the column after a patch. */
async function prepareSwap(
  { store, appDefaults }: ObjectBackendOptions,
  ...[id, patch, authorize]: Parameters<ObjectBackend["patchApp"]>
) {
  const stored = await store.readAccess(id);
  const seen = await SeenAccess.of(stored, { appId: id, defaults: appDefaults });
  const before = seen.base;
  const texts = [before, JSON.stringify(patch.set), JSON.stringify(patch.unset)];
  const after = await runSettingsTask("applyPatch", { before, patch }, { texts, payer: id });
  if (!after.ok) throw storeError("STORE_OBJECT", after.error);
  await authorize?.({ before, after: after.value });
  const isOfCustomer = authorize !== undefined;
  const swap = { before: stored.column, after: after.value, isOfCustomer };
  const named = [...Object.keys(patch.set), ...patch.unset.map(({ name }) => name)];
  const changed = ACCESS_SETTINGS.filter((name) => named.includes(name));
  if (changed.length === 0 && stored.hasRow) return { ...swap, access: seen.keep(null).access };
  const names = isOfCustomer ? [] : changed;
  return { ...swap, access: { ...(await seen.replace(after.value, { names })), names } };
}

/** An attempt fails only if another write succeeds, so this covers the largest burst that the API admits. */
const PATCH_ATTEMPTS_MAX = 200;
