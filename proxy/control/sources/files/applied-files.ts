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

type DeclarationsByFile = Map<string, readonly Declaration[]>;

export class AppliedFiles {
  /** The errors that only the host can find, as of the last call of `select`. */
  errors: readonly { readonly text: string; readonly app: string }[] = [];
  readonly #host: Host;
  #effectByProblem = new Map<string, string>();
  /** The versions that the previous pass has used. */
  #used: DeclarationsByFile = new Map();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Changes `declared` to the versions that may be used. Returns the units whose current version is not used. */
  async select(
    unread: readonly UnreadUnit[],
    declared: DeclarationsByFile,
  ): Promise<readonly UnreadUnit[]> {
    this.#effectByProblem = new Map();
    const others = await this.#rejectFiles(declared);
    for (const one of unread) {
      const { rejected } = one;
      const isUsed =
        rejected !== undefined &&
        !declared.has(rejected.unit) &&
        (await isApplied(rejected.declarations, this.#host));
      if (isUsed) declared.set(rejected.unit, rejected.declarations);
      else others.push(one);
      this.#recordEffect(rejected?.problems ?? [], isUsed);
    }
    this.#used = new Map(declared);
    return others;
  }

  /** Appends to an error about an access rule whether its file is in use. Returns other messages unchanged. */
  describe(problem: string): string {
    return problem + (this.#effectByProblem.get(problem) ?? "");
  }

  /** Replaces each file that has a confirmed error with its previous version, unless it is already applied. */
  async #rejectFiles(declared: DeclarationsByFile): Promise<UnreadUnit[]> {
    // A restricted host cannot read the cluster's apps, and an operator approves its settings.
    if (this.#host.isRestrictedHost) return [];
    const facts = readFacts(this.#host, new Map(declared));
    const errors: AppliedFiles["errors"][number][] = [];
    const rejected: UnreadUnit[] = [];
    for (const [unit, declarations] of declared) {
      const possible = declarations.flatMap(({ conditionalErrors = [] }) => conditionalErrors);
      if (possible.length === 0) continue;
      const confirmed = (await confirmErrors(possible, facts)).slice(0, ERRORS_MAX);
      if (confirmed.length === 0) continue;
      const isUsed = await isApplied(declarations, this.#host);
      errors.push(...confirmed);
      this.#recordEffect(
        confirmed.map(({ text }) => text),
        isUsed,
      );
      if (isUsed) continue;
      const previous = this.#used.get(unit);
      if (previous === undefined) declared.delete(unit);
      else declared.set(unit, previous);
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
