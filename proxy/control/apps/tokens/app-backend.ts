/**
 * Confines the API to one app for the requests of an app token. Other apps' objects appear not to
 * exist, and writes to them are denied.
 *
 * A write is authorized against the stored object. The store then verifies, in the write's
 * transaction, that the relevant fields still have those values.
 */
import { PatinaError } from "#base/errors.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type {
  AppDocument,
  DocumentByKind,
  HostnameDocument,
  ListRequest,
  MachineDocument,
  ObjectKind,
  StoredObject,
} from "#replica/store/write/objects.ts";
import type { CustomerCondition, WriteConditions } from "#replica/store/write/write-conditions.ts";
import type { ObjectBackend } from "../objects/object-backend.ts";
import { runSettingsTask } from "../objects/settings-runner.ts";
import type { AddressLimits } from "./address-limits.ts";
import {
  APP_TOKEN_RULES,
  assertHostnameGranted,
  assertKnownFields,
  assertServicesGranted,
  assertSettingAllowed,
  type Reservations,
} from "./app-limits.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import { DETACHED } from "./container-binding.ts";
import type { OtherRegions } from "./other-regions.ts";
import type { AppGrant } from "../../token-info.ts";
import { countWrite } from "./write-quota.ts";

type Regions = Pick<OtherRegions, "isTaken">;

/** Without `regions`, writes are checked only against this host's database. */
export function confineToApp(
  backend: ObjectBackend,
  grant: AppGrant,
  regions?: Regions,
  addresses?: Pick<AddressLimits, "admit">,
  reserved: Reservations = { domains: [], listTokens: () => [] },
): ObjectBackend {
  const scope = new AppScope(backend, grant, regions, reserved);
  // Removals and cordons are not counted, so that a quota never keeps a machine in service.
  const count = (): void => {
    if (backend.isDryRun !== true) countWrite(grant, performance.now());
  };
  // Every operation that is not listed below is denied.
  const denied = Object.fromEntries(Object.keys(backend).map((name) => [name, deny]));
  return {
    ...(denied as unknown as ObjectBackend),
    actorId: backend.actorId,
    isDryRun: backend.isDryRun ?? false,
    settings: backend.settings,
    versions: backend.versions,
    get: (kind, id) => scope.get(kind, id),
    list: (kind, request) => scope.list(kind, request),
    put: async (kind, document) => {
      count();
      const conditions = await scope.authorizePut(kind, document);
      if (!("services" in document) || addresses === undefined)
        return await backend.put(kind, document, conditions).catch(rethrowForToken);
      const machine = await addresses.admit(grant, document);
      const written = await backend.put("machines", machine, conditions).catch(rethrowForToken);
      if (machine.state !== DETACHED) return written;
      const warning = `state: the machine is ${DETACHED} until a container with the label patina.owner=${grant.app} has its address`;
      return { ...written, warnings: [...(written.warnings ?? []), warning] };
    },
    remove: async (kind, id, conditions) => {
      const { expected } = await scope.authorize(kind, id);
      return await backend.remove(kind, id, { expected: { ...conditions?.expected, ...expected } });
    },
    act: async (action) => {
      if (action.kind !== "cordon") return deny();
      if (!action.isCordoned) count();
      const conditions = await scope.authorize("machines", action.id);
      return await backend.act(action, { ...conditions, ...OF_CUSTOMER }).catch(rethrowForToken);
    },
    awaitEdges: async (id, ...rest) => {
      await scope.authorize("machines", id);
      return await backend.awaitEdges(id, ...rest);
    },
    patchApp: async (id, patch) => {
      count();
      scope.assertApp(id);
      for (const name of Object.keys(patch.set)) assertSettingAllowed(name);
      for (const { name } of patch.unset) assertSettingAllowed(name);
      const stored = await backend.get("apps", id);
      if (stored === null) await scope.assertNotDeleted();
      if (isEmptyApp(stored)) await scope.assertFreeElsewhere("");
      await scope.assertDefaultsKept(stored, patch.set);
      return await backend
        .patchApp(id, patch, (columns) =>
          runSettingsTask(
            "authorizePatch",
            { ...columns, bytesMax: grant.settings_bytes_max },
            { texts: Object.values(columns), payer: id },
          ),
        )
        .catch(rethrowForToken);
    },
  };
}

class AppScope {
  readonly #backend: ObjectBackend;
  readonly #grant: AppGrant;
  readonly #regions: Regions | undefined;
  readonly #reserved: Reservations;

  constructor(
    backend: ObjectBackend,
    grant: AppGrant,
    regions: Regions | undefined,
    reserved: Reservations,
  ) {
    this.#reserved = reserved;
    this.#regions = regions;
    this.#backend = backend;
    this.#grant = grant;
  }

  async get<Kind extends ObjectKind>(kind: Kind, id: string): Promise<StoredObject<Kind> | null> {
    const stored: StoredObject<Kind> | null = await this.#backend.get(kind, id);
    const app = kind === "apps" ? id : (stored as { appId?: string } | null)?.appId;
    return app === this.#grant.app ? stored : null;
  }

  async list<Kind extends ObjectKind>(
    kind: Kind,
    request: ListRequest,
  ): Promise<readonly StoredObject<Kind>[]> {
    const { app } = this.#grant;
    if (kind === "nodes" || (request.appId ?? app) !== app) return [];
    if (kind === "apps") {
      const stored = app > request.after ? await this.get(kind, app) : null;
      return stored === null || stored.nodeId !== (request.nodeId ?? stored.nodeId) ? [] : [stored];
    }
    const isPaged = request.appId === undefined || request.isPaged === true;
    return await this.#backend.list(kind, { ...request, appId: app, isPaged });
  }

  assertApp(id: string): void {
    const { app } = this.#grant;
    if (id !== app) throw scopeError(`the token is for the app ${app}, not ${id}`);
  }

  /** Checks a write that creates an object. The store covers a deletion that happens after this check. */
  async assertNotDeleted(): Promise<void> {
    const { app, wasProtected } = this.#grant;
    if (wasProtected?.() !== true || (await this.#backend.get("apps", app)) !== null) return;
    throw scopeError(
      `the protected app ${app} was deleted, so only an admin token can publish it again`,
    );
  }

  /** Checks a new hostname or, if `hostname` is empty, the app's first row in this region. */
  async assertFreeElsewhere(hostname: string): Promise<void> {
    const { app, custom_domains } = this.#grant;
    const isContested = hostname !== "" && custom_domains === true;
    if ((await this.#regions?.isTaken({ app, hostname, isContested })) !== true) return;
    throw scopeError(
      hostname === ""
        ? `the app ${app} has reserved settings in another region, so only an admin token can publish it in this one`
        : `${hostname} routes to another app`,
    );
  }

  /** Checks that the app's new settings replace no access rule in an edge's `proxy.app_defaults`. */
  async assertDefaultsKept(app: AppDocument | null, values: AppSettings): Promise<void> {
    const before = this.#backend.settings.decodeColumn(app?.settings ?? "").stored ?? {};
    const rules = APP_TOKEN_RULES.filter(
      (name) =>
        (values[name] ?? null) !== null &&
        JSON.stringify(values[name]) !== JSON.stringify(before[name]),
    );
    if (rules.length === 0) return;
    if ((await this.#regions?.isTaken({ app: this.#grant.app, hostname: "", rules })) !== true)
      return;
    throw scopeError(
      `setting ${rules.join(", ")} would replace an access rule in the edges' proxy.app_defaults, which needs an admin token`,
    );
  }

  /** Authorizes a change to the machine or hostname that has this ID now, if there is one. */
  async authorize(
    kind: ObjectKind,
    id: string,
    { creates = false } = {},
  ): Promise<WriteConditions> {
    if (kind !== "machines" && kind !== "hostnames") return deny();
    const { app, machine_prefix: prefix } = this.#grant;
    const stored = await this.#backend.get(kind, id);
    if (kind === "hostnames")
      assertHostnameGranted(this.#grant, id, { ...this.#reserved, isNew: stored?.appId !== app });
    if (stored !== null && stored.appId !== app) throw scopeError(`${id} belongs to another app`);
    assertKnownFields(kind, stored);
    // Machine IDs are unique across apps, and are passed to the operator's autostart commands.
    if (creates && stored === null && kind === "machines" && !id.startsWith(prefix)) {
      throw scopeError(`the IDs of machines that this token creates must start with ${prefix}`);
    }
    if (!creates) return { expected: { appId: app } };
    if (stored === null) await this.assertNotDeleted();
    if (stored === null && kind === "hostnames") await this.assertFreeElsewhere(id);
    const countMax = this.#grant[`${kind}_max`] ?? null;
    return {
      expected: { appId: app },
      ofCustomer: { countMax, hasDefaultPrefix: prefix === `${app}-` },
    };
  }

  async authorizePut(
    kind: ObjectKind,
    document: DocumentByKind[ObjectKind],
  ): Promise<WriteConditions> {
    if (kind === "nodes") return deny();
    assertKnownFields(kind, document);
    if (kind === "apps") return await this.#authorizeApp(document as AppDocument);
    this.assertApp((document as HostnameDocument | MachineDocument).appId);
    // The operator's own devices trust the internal CA.
    if (kind === "hostnames" && (document as HostnameDocument).tls === "internal")
      throw scopeError('only an admin token can set tls to "internal"');
    if (kind === "machines") assertServicesGranted(this.#grant, document as MachineDocument);
    return await this.authorize(kind, document.id, { creates: true });
  }

  async #authorizeApp({ id, settings: after = null }: AppDocument): Promise<WriteConditions> {
    this.assertApp(id);
    const stored = await this.#backend.get("apps", id);
    assertKnownFields("apps", stored);
    if (stored === null) await this.assertNotDeleted();
    if (isEmptyApp(stored)) await this.assertFreeElsewhere("");
    const before = stored?.settings ?? null;
    await runSettingsTask(
      "authorizeApp",
      { before, after, bytesMax: this.#grant.settings_bytes_max },
      { texts: [before, after], payer: id },
    );
    await this.assertDefaultsKept(
      stored,
      this.#backend.settings.decodeColumn(after ?? "").stored ?? {},
    );
    return { expected: { settings: before }, ...OF_CUSTOMER };
  }
}

/** Returns whether the routing table ignores an app's row, so that another region's row applies. */
function isEmptyApp(app: AppDocument | null): boolean {
  return !app?.settings && !app?.defaultService;
}

/** Converts the store's error for an unmet `ofCustomer` condition to a token's error. */
function rethrowForToken(error: unknown): never {
  if (!(error instanceof PatinaError)) throw error;
  const condition = error.details["condition"] as CustomerCondition | undefined;
  if (condition === undefined) throw error;
  throw condition === "count"
    ? new PatinaError("TOKEN_QUOTA", error.message)
    : scopeError(error.message);
}

function deny(): never {
  throw scopeError("an app token cannot perform this operation");
}

const OF_CUSTOMER = { ofCustomer: { countMax: null } };
