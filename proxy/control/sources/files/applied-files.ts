/**
 * Decides which files with an access rule that cannot work are used. An unchanged file that an earlier release
 * has applied is reported, but stays in use. Otherwise an upgrade would hold back the containers of its apps,
 * and stop publishing its dashboard.
 */
import { isDeepStrictEqual } from "node:util";
import type { DocumentByKind } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { ACCESS_SETTINGS } from "../../../filters/unusable-rules.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { hasAny, isRestricted } from "../app-holds.ts";
import {
  appIdOf,
  type ConditionalError,
  copiesIn,
  type Declaration,
  type DeclaredKind,
  type UnreadUnit,
} from "../source-update.ts";
import { type ClusterFacts, confirmErrors } from "./conditional-errors.ts";

interface Host {
  readonly publisher: Pick<Publisher, "backend" | "hasDefaultAuth">;
  readonly isRestrictedHost: boolean;
}

type DeclarationsByFile = ReadonlyMap<string, readonly Declaration[]>;
/** Undefined marks a file of which no version is used. */
type FileVersions = Map<string, readonly Declaration[] | undefined>;

export class AppliedFiles {
  /** The errors that only the host can find, as of the last call of `select`. */
  errors: readonly { readonly text: string; readonly app: string }[] = [];
  readonly #host: Host;
  #effectByProblem = new Map<string, string>();
  /** The latest valid version of each file. */
  readonly #valid = new Map<string, readonly Declaration[]>();
  /** The errors of those versions that the cluster may resolve, by file. */
  readonly #possible = new Map<string, readonly ConditionalError[]>();
  /** The files whose version in use may not be the latest valid one. */
  #changed = new Set<string>();

  constructor(host: Host) {
    this.#host = host;
  }

  update(versions: FileVersions): void {
    for (const [unit, declarations] of versions) {
      const possible = declarations?.flatMap(({ conditionalErrors = [] }) => conditionalErrors);
      if (declarations === undefined) this.#valid.delete(unit);
      else this.#valid.set(unit, declarations);
      if (possible === undefined || possible.length === 0) this.#possible.delete(unit);
      else this.#possible.set(unit, possible);
      this.#changed.add(unit);
    }
  }

  /**
   * Returns the versions that replace those in `used`, and the units whose current version is not used.
   * Rejects if the store fails.
   */
  async select(
    reported: readonly UnreadUnit[] | null,
    used: DeclarationsByFile,
  ): Promise<{ changed: FileVersions; unread: readonly UnreadUnit[] | null }> {
    this.#effectByProblem = new Map();
    const overrides: FileVersions = new Map();
    const unread = reported && (await this.#rejectFiles(used, overrides));
    for (const one of reported ?? []) {
      const { rejected } = one;
      const unit = rejected?.unit ?? "";
      const current = (overrides.has(unit) ? overrides : this.#valid).get(unit);
      const isUsed =
        rejected !== undefined &&
        current === undefined &&
        (await isApplied(rejected.declarations, this.#host));
      if (isUsed) overrides.set(unit, rejected.declarations);
      else unread?.push(one);
      this.#recordEffect(rejected?.problems ?? [], isUsed);
    }
    const latest = this.#changed.values().map((unit) => [unit, this.#valid.get(unit)] as const);
    const changed = new Map([...latest, ...overrides]);
    this.#changed = new Set(overrides.keys());
    return { changed, unread };
  }

  /** Appends to an error about an access rule whether its file is in use. Returns other messages unchanged. */
  describe(problem: string): string {
    return problem + (this.#effectByProblem.get(problem) ?? "");
  }

  /** Replaces each file that has a confirmed error with its previous version, unless it is already applied. */
  async #rejectFiles(used: DeclarationsByFile, overrides: FileVersions): Promise<UnreadUnit[]> {
    // A restricted host cannot read the cluster's apps, and an operator approves its settings.
    if (this.#host.isRestrictedHost) return [];
    const facts = readFacts(this.#host, this.#valid);
    const errors: AppliedFiles["errors"][number][] = [];
    const rejected: UnreadUnit[] = [];
    for (const [unit, possible] of this.#possible) {
      const declarations = this.#valid.get(unit) ?? [];
      const confirmed = (await confirmErrors(possible, facts)).slice(0, ERRORS_MAX);
      if (confirmed.length === 0) continue;
      const isUsed = await isApplied(declarations, this.#host);
      errors.push(...confirmed);
      this.#recordEffect(
        confirmed.map(({ text }) => text),
        isUsed,
      );
      if (isUsed) continue;
      overrides.set(unit, used.get(unit));
      const apps = new Set(declarations.map(({ document }) => appIdOf(document)));
      const all = declarations.map((one) => ({ ...one, unit }));
      const copies = copiesIn(all, () => ({ isRejected: true }));
      rejected.push({ apps, reason: `${unit} is invalid`, copies });
    }
    this.errors = errors;
    return rejected;
  }

  #recordEffect(problems: readonly string[], isUsed: boolean): void {
    for (const line of problems) this.#effectByProblem.set(line, isUsed ? IN_USE : NOT_APPLIED);
  }
}

/** Combines the published objects with those that other files are about to publish. */
function readFacts({ publisher }: Host, declared: DeclarationsByFile): ClusterFacts {
  const { backend } = publisher;
  let hasDefaultAuth: Promise<boolean> | undefined;
  let byApp: Map<string, Declaration[]> | undefined;
  const declaredOf = (app: string, kind: DeclaredKind): Declaration["document"][] => {
    byApp ??= Map.groupBy([...declared.values()].flat(), ({ document }) => appIdOf(document));
    return (byApp.get(app) ?? []).flatMap((one) => (one.kind === kind ? one.document : []));
  };
  return {
    hasDefaultAuth: () => (hasDefaultAuth ??= publisher.hasDefaultAuth()),
    async listHostnames(appId) {
      const stored = await backend.list("hostnames", { appId, after: "", limit: HOSTNAMES_MAX });
      return [...stored, ...declaredOf(appId, "hostnames")].map(({ id }) => id);
    },
    hasMachines: async (app) =>
      declaredOf(app, "machines").length > 0 || (await hasAny(backend, "machines", app)),
    isRestricted: async (app) =>
      isRestricted(declaredOf(app, "apps")[0] ?? (await backend.get("apps", app))),
  };
}

/** Returns whether all objects are stored with the same access rules, apps and addresses. */
async function isApplied(
  declarations: readonly Declaration[],
  { publisher: { backend }, isRestrictedHost }: Host,
): Promise<boolean> {
  for (const { kind, document } of declarations) {
    // A restricted host has only machines, and cannot change the cluster's apps or hostnames.
    if (isRestrictedHost && kind !== "machines") continue;
    const stored = await backend.get(kind, document.id);
    if (stored === null || !isDeepStrictEqual(gistOf(stored), gistOf(document))) return false;
  }
  if (!isRestrictedHost || declarations.some(({ kind }) => kind === "machines")) return true;
  for (const { kind, document } of declarations)
    if (kind === "apps" && !(await hasAny(backend, "machines", document.id))) return false;
  return true;
}

function gistOf(document: DocumentByKind[DeclaredKind]): unknown {
  if ("services" in document)
    return [document.appId, document.services.map(({ address }) => address).toSorted()];
  if ("appId" in document) return document.appId;
  const { stored } = APP_SETTINGS.decodeColumn(document.settings ?? "");
  return ACCESS_SETTINGS.map((name) => stored?.[name] ?? null);
}

const IN_USE = " (the file is in use despite this mistake)";
const NOT_APPLIED = " (this file's changes are not applied)";
/** Maximum number of errors that are reported for one file. */
const ERRORS_MAX = 20;
const HOSTNAMES_MAX = 1_000;
