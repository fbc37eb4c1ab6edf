/**
 * Publishes the apps that container labels define, and withholds each container whose access rules
 * are not in effect. That one check covers conflicts between containers, other owners and failed writes.
 *
 * Unlike a file, labels are not one definition: they come and go with their containers. They are
 * therefore merged, and the absence of a label never removes an access rule or another protection.
 *
 * If the newest container won, the protection would depend on the order in which containers start
 * after a reboot. If a rule were removed with its label, an app would open when its one labelled
 * container crashes.
 */
import { hash } from "node:crypto";
import { errorText } from "#base/errors.ts";
import { missingRules } from "#model/rows/route-guards.ts";
import { patchSettingsColumn } from "#model/settings/settings-patch.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { AppDocument, MachineDocument, StoredObject } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { hasAny, type AppHolds } from "../app-holds.ts";
import { forEachObject } from "../passes/each-object.ts";
import type { PassScope } from "../passes/pass-scope.ts";
import type { Admission, DeclarationsByUnit, SourceState } from "../source-policy.ts";
import type { Declaration } from "../source-update.ts";
import {
  leftoverSettings,
  mergeSettings,
  OPERATOR_OPTIONS,
  OPERATOR_SETTINGS,
  PROTECTIONS,
  readSettings,
  unmetRules,
  unmetSettings,
  type RuledSettings,
} from "./label-settings.ts";

type StoredApp = StoredObject<"apps"> | null;

/** A container of an app. */
interface Member {
  readonly unit: string;
  readonly machineId: string | undefined;
}

/** A container that has settings in its labels. */
interface Definer extends Member, RuledSettings {
  /** False if the container is stopping or stopped, so that its settings need not apply. */
  readonly isActive: boolean;
}

interface App {
  readonly id: string;
  readonly definers: Definer[];
  /** The containers that have a machine, with or without settings. */
  members: readonly Member[];
  /** The access rules in the labels of rejected containers. */
  readonly requiredRules: string[];
  /** Whether a container of the app, with or without settings, is in service on this host. */
  isRunning: boolean;
}

export class LabelApps {
  readonly #publisher: Publisher;
  readonly #holds: AppHolds;
  /** Parsed settings, because every pass needs them. */
  readonly #parsed = new WeakMap<Declaration, RuledSettings>();

  constructor(publisher: Publisher, holds: AppHolds) {
    this.#publisher = publisher;
    this.#holds = holds;
  }

  /** Writes the apps, and returns the machines and hostnames that may be published. Never rejects. */
  async apply({ declarations, scope, isUnread: isUnitUnread }: SourceState): Promise<Admission> {
    const withheld = new Set<string>();
    const appByProblem = new Map<string, string>();
    await forEachObject(this.#listApps(declarations, scope), async (app) => {
      const problems: string[] = [];
      const unit = this.#claimOf(app.id)?.unit;
      const isUnread = unit !== undefined && isUnitUnread(unit);
      let blocked: readonly Member[];
      try {
        blocked = await this.#settle(app, { isUnread, scope }, problems);
      } catch (error) {
        problems.push(`apps/${app.id} could not be read: ${errorText(error)}`);
        const ruled =
          app.requiredRules.length > 0
            ? app.members
            : app.definers.filter(({ rules }) => rules.length > 0);
        blocked = ruled.filter((one) => !this.#isPublished(one));
      }
      for (const one of blocked) withheld.add(one.unit);
      for (const line of problems) appByProblem.set(line, app.id);
    });
    const problems = [...appByProblem.keys()];
    const admit = (unit: string, one: Declaration): Declaration | Declaration[] => {
      if (one.kind === "apps") return [];
      if (!withheld.has(unit)) return one;
      return one.kind === "hostnames" ? { ...one, isReserved: true } : [];
    };
    const admitted = new Map(
      [...declarations].map(([unit, all]) => [unit, all.flatMap((one) => admit(unit, one))]),
    );
    return { admitted, problems, appByProblem, isWaiting: withheld.size + problems.length > 0 };
  }

  /** Returns the apps that labels define now, or have defined before. */
  #listApps(declarations: DeclarationsByUnit, scope: PassScope): App[] {
    const apps = new Map<string, App>();
    const appOf = (id: string) =>
      apps.getOrInsert(id, { id, definers: [], members: [], requiredRules: [], isRunning: false });
    const running = new Set<string>();
    const members = new Map<string, Member[]>();
    for (const { kind, id } of scope.claimed()) if (kind === "apps") appOf(id);
    for (const unit of [...declarations.keys()].toSorted()) {
      const all = declarations.get(unit) ?? [];
      const machine = all.find(({ kind }) => kind === "machines")?.document as
        | MachineDocument
        | undefined;
      if (machine?.state === "started") running.add(machine.appId);
      if (machine !== undefined)
        members.getOrInsert(machine.appId, []).push({ unit, machineId: machine.id });
      for (const { document, requiredRules } of all)
        if (requiredRules !== undefined) appOf(document.id).requiredRules.push(...requiredRules);
      const app = all.find(({ kind }) => kind === "apps");
      if (app === undefined) continue;
      const { id, settings } = app.document as AppDocument;
      const parsed = this.#parsed.getOrInsertComputed(app, () => readSettings(settings));
      const isActive = app.isReserved !== true;
      appOf(id).definers.push({ ...parsed, unit, machineId: machine?.id, isActive });
    }
    for (const app of apps.values()) {
      app.isRunning = running.has(app.id);
      app.members = members.get(app.id) ?? [];
    }
    return [...apps.values()];
  }

  /** Updates one app, and returns the containers that must not get requests. */
  async #settle(
    app: App,
    { isUnread, scope }: { isUnread: boolean; scope: PassScope },
    problems: string[],
  ): Promise<Member[]> {
    const read = () => this.#publisher.backend.get("apps", app.id);
    let stored = await read();
    let obstacle = this.#canInherit(app, stored) ? null : this.#findObstacle(app.id, stored);
    try {
      if (obstacle === null && (await this.#write(app, stored, isUnread))) stored = await read();
    } catch (error) {
      obstacle = `the app could not be written: ${errorText(error)}`;
      if (!app.definers.some(({ isActive }) => isActive))
        problems.push(`apps/${app.id}: ${obstacle}`);
    }
    const actual = readSettings(stored?.settings);
    const reason = obstacle ?? "another container of the app sets another value; stop one of them";
    const active = app.definers.filter(({ isActive }) => isActive);
    if (active.length > 0) {
      // The app waits for the files, or for this host's turn to succeed its owner.
      if (stored === null || this.#publisher.expiredHosts.hasExpired(stored.nodeId))
        scope.revisit([app.id]);
      else scope.relyOn(stored.nodeId, objectKey("apps", app.id));
    }
    for (const one of reason === "" ? [] : active) {
      const rules = unmetRules(one, actual.values);
      const others = unmetSettings(one, actual.values);
      const names = (rules.length > 0 ? rules : others).join(", ");
      const effect = rules.length > 0 ? "is not published" : "runs with other settings";
      if (names === "") continue;
      problems.push(
        `machines/${one.machineId} ${effect}: apps/${app.id} differs from its labels in ${names},` +
          ` because ${reason}`,
      );
    }
    const leftover = leftoverSettings(active, actual);
    if (obstacle === null && app.isRunning && !isUnread && leftover.length > 0) {
      problems.push(
        `apps/${app.id} keeps ${leftover.join(", ")}, which no running container sets; add the label, or run` +
          ` "patina apps unset ${app.id} ${leftover.join(" ")}"`,
      );
    }
    const blocked = app.definers.filter((one) => unmetRules(one, actual.values).length > 0);
    const missing = missingRules([...new Set(app.requiredRules)], stored?.settings);
    if (missing.length === 0 || app.members.length === 0) return blocked;
    problems.push(
      `no container of apps/${app.id} is published, because the app lacks ${missing.join(", ")}, which` +
        " a rejected container has in its labels; correct or stop that container",
    );
    return [...blocked, ...app.members];
  }

  /** A file or the API may have defined an expired host's app, so labels must repeat all its settings. */
  #canInherit({ id, definers }: App, stored: StoredApp): boolean {
    const { expiredHosts } = this.#publisher;
    if (stored === null || !expiredHosts.hasExpired(stored.nodeId)) return false;
    const active = definers.filter(({ isActive }) => isActive);
    if (active.length === 0 || this.#holds.findUnread(id) !== undefined) return false;
    const current = readSettings(stored.settings);
    const merged = mergeSettings(active, current.values);
    const lost = unmetSettings(current, merged).filter(
      (path) => !KEPT.includes(path.split(".")[0] ?? ""),
    );
    if (lost.length + unmetRules(current, merged).length > 0) return false;
    return expiredHosts.isTurnToSucceed(stored.nodeId);
  }

  /** Returns why labels may not write an app, "" if that is about to change, or null if they may. */
  #findObstacle(id: string, stored: StoredApp): string | null {
    if (stored === null) {
      const unread = this.#holds.findUnread(id);
      if (unread === undefined) return null;
      return unread.reason === null ? "" : `${unread.reason} and may define the app`;
    }
    if (stored.nodeId !== this.#publisher.nodeId)
      return `node ${stored.nodeId} owns the app; change or delete it there`;
    const source = this.#publisher.origins.get(objectKey("apps", id))?.claim?.source;
    if (source === "docker") return null;
    if (source !== undefined) return "a file defines the app; use either the file or the labels";
    const names = Object.keys(APP_SETTINGS.decodeColumn(stored.settings ?? "").stored ?? {});
    const own = names.filter((name) => !KEPT.includes(name));
    if (own.length === 0) return null;
    return "the app was configured through the API; set the values there, or delete the app";
  }

  /** Writes or removes an app if that is due, and returns whether it has done so. */
  async #write(app: App, stored: StoredApp, isUnread: boolean): Promise<boolean> {
    const { id, definers, isRunning } = app;
    const { backend } = this.#publisher;
    const active = definers.filter(({ isActive }) => isActive);
    const claim = this.#claimOf(id);
    if (active.length === 0 && (claim === null || isUnread)) return false;
    if (active.length === 0 && stored === null)
      return this.#publisher.forget("apps", id).then(() => false);
    if (active.length === 0 && !isRunning) {
      const isInUse =
        definers.length > 0 ||
        (await hasAny(backend, "hostnames", id)) ||
        (await hasAny(backend, "machines", id));
      if (!isInUse) await backend.remove("apps", id);
      return !isInUse;
    }
    const current = readSettings(stored?.settings);
    const merged = mergeSettings(active, current.values);
    const digest = hash("sha256", JSON.stringify(merged), "base64url");
    const unmet = unmetRules(readSettings(APP_SETTINGS.toColumn(merged)), current.values);
    const isOwn = stored?.nodeId === this.#publisher.nodeId;
    if (isOwn && claim?.digest === digest && unmet.length === 0) return false;
    const settings = replaceSettings(stored, merged, current.rules);
    const document = {
      id,
      name: stored?.name ?? "",
      defaultService: stored?.defaultService ?? null,
      settings,
    };
    const unit = active[0]?.unit ?? claim?.unit ?? "";
    const next = { source: "docker", unit, digest };
    await this.#publisher.putClaimed("apps", document, next, Object.keys(merged));
    return true;
  }

  #claimOf(appId: string) {
    const claim = this.#publisher.origins.get(objectKey("apps", appId))?.claim;
    return claim?.source === "docker" ? claim : null;
  }

  #isPublished({ unit, machineId = "" }: Member): boolean {
    return this.#publisher.origins.get(objectKey("machines", machineId))?.claim?.unit === unit;
  }
}

/** Returns the settings column with `merged`. The operator's settings, `rules` and `PROTECTIONS` stay. */
function replaceSettings(
  stored: StoredApp,
  merged: AppSettings,
  rules: readonly string[],
): string | null {
  const unset = APP_SETTINGS.names
    .filter((name) => !PROTECTIONS.includes(name))
    .filter((name) => name in merged || !(KEPT.includes(name) || rules.includes(name)))
    .map((name) => ({ name, key: null }));
  const column = patchSettingsColumn(APP_SETTINGS, stored?.settings ?? null, {
    unset,
    set: merged,
  });
  if (!column.ok) throw new Error(column.error);
  return column.value;
}

const KEPT = [...OPERATOR_SETTINGS, ...OPERATOR_OPTIONS];
