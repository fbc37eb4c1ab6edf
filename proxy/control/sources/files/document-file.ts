/**
 * Reads the apps, hostnames and machines in one file, for the file source and `patina apply`. A
 * file contains one machine, a list of machines, or the lists `sites`, `apps`, `hostnames` and `machines`.
 */
import { dirname, resolve } from "node:path";
import { didYouMean } from "#base/text/did-you-mean.ts";
import { fieldPathOf, formatLocation } from "#base/text/key-positions.ts";
import { UNGUARDED } from "#model/rows/route-guards.ts";
import { isAboutVariable } from "#model/settings/placeholders.ts";
import { flag, isObject } from "#model/settings/setting-values.ts";
import { nullSettingsProblems } from "../../apps/objects/documents/documents.ts";
import { readDeclaration } from "../declaration.ts";
import { DECLARED_KINDS, type Declaration, type DeclaredKind } from "../source-update.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { inlineCaFiles } from "./ca-files.ts";
import {
  type Environment,
  EXPAND_KEY,
  expandEnvironment,
  expansionHint,
  wantsExpansion,
} from "./environment-values.ts";
import type { FileFormat } from "./file-extensions.ts";
import { parseFile, type ParsedValue } from "./file-formats.ts";
import { unquoteValues } from "./quoted-values.ts";
import { expandSite, hasUnusedTls } from "../sites/site-objects.ts";
import type { Fields, Path, Reject, SiteObject } from "../sites/site-types.ts";

export interface FileObject {
  readonly declaration: Declaration;
  /** The body of the object's API request, which has no ID. */
  readonly body: unknown;
  /** The file's warnings that are about this object. */
  readonly warnings: readonly string[];
  /** The app of the entry in `sites` that defines this object. */
  readonly site?: string | undefined;
  /** True if that site names its app, so that other sources may add hostnames and machines. */
  readonly isSiteShared?: boolean;
  /** The host that a machine's field `node` names. */
  readonly node?: string | undefined;
  /** See `SiteObject`. */
  readonly backendName?: string | undefined;
}

/** The content of a file. Each error and warning starts with `file:line:column`. */
export interface DocumentFile {
  readonly objects: readonly FileObject[];
  /** If there is an error, none of the objects may be used. */
  readonly errors: readonly string[];
  /** True if all errors are about access rules that cannot work, which earlier releases have accepted. */
  readonly hasOnlyRuleErrors?: boolean;
  /** The access rules that each invalid app names, by its ID. Omits routing rules, which may block nothing. */
  readonly rulesByInvalidApp?: ReadonlyMap<string, readonly string[]>;
  readonly warnings: readonly string[];
  /** The app to which all objects belong, including the invalid ones, if there is only one. */
  readonly app?: string | undefined;
  /** True if the file has nothing but whitespace and comments, unlike one with empty lists. */
  readonly isBlank: boolean;
  /** The absolute paths of the CA files that the file refers to, whether or not they can be read. */
  readonly dependencies?: readonly string[];
}

interface Listed {
  readonly kind: DeclaredKind;
  /** The position of the object, or of its site. */
  readonly path: Path;
  readonly value: unknown;
  readonly site?: string;
  readonly isSiteShared?: boolean;
  readonly sitePathOf?: SiteObject["sitePathOf"];
  readonly backendName?: string;
  /** Warnings that follow from the rest of the site. Each starts with the path of its field. */
  readonly warnings?: readonly string[];
}

/** The state of reading one file. */
interface Reading {
  readonly name: string;
  readonly node: string;
  readonly objects: FileObject[];
  readonly errors: string[];
  /** The errors about access rules that cannot work. */
  readonly ruleErrors: string[];
  readonly rulesByInvalidApp: Map<string, readonly string[]>;
  readonly warnings: string[];
  readonly apps: Set<unknown>;
  /** The kind and ID of each object so far. */
  readonly seen: Set<string>;
  readonly dependencies: Set<string>;
}

/** One top-level value of a file, after the expansion of variables. */
interface Top {
  readonly value: unknown;
  readonly isExpanded: boolean;
  /** Prefixes a message with its position. Returns no message for a value that has an unresolved variable. */
  readonly describe: (path: Path, text: string) => string[];
}

/**
 * Parses and validates a file. `name` is its path. Unknown fields are errors. `node` is the name of the
 * publishing host, with which the IDs of a site's machines start. Only watched files have an `environment`.
 */
export function readDocumentFile(
  name: string,
  bytes: Uint8Array,
  format: FileFormat,
  node = "host",
  environment?: Environment,
): DocumentFile {
  const parsed = parseFile(bytes, format);
  if (!parsed.ok) {
    return unreadableFile(
      `${formatLocation(name, parsed.error.position)}: ${parsed.error.message}`,
    );
  }
  const expanding = parsed.value.find(({ value }) => wantsExpansion(value));
  if (expanding !== undefined && environment === undefined) {
    return unreadableFile(
      `${formatLocation(name, expanding.locate([EXPAND_KEY]))}: ${EXPAND_KEY}: variables are expanded only in a host's watched directory; move the file there`,
    );
  }
  const reading: Reading = {
    name,
    node,
    objects: [],
    errors: [],
    ruleErrors: [],
    rulesByInvalidApp: new Map(),
    warnings: [],
    apps: new Set(),
    seen: new Set(),
    dependencies: new Set(),
  };
  const { objects, errors, ruleErrors, warnings, apps, dependencies } = reading;
  for (const written of parsed.value) {
    const top = topOf(written, expanding && environment, reading);
    const reject: Reject = (path, text) => void errors.push(...top.describe(path, text));
    for (const listed of listObjects(top.value, reading, reject)) readObject(listed, top, reading);
  }
  const [first] = apps;
  // All hosts can watch the same files, and each publishes only its own machines.
  const isWatched = environment !== undefined && environment.isOffline !== true;
  return {
    app: apps.size === 1 && typeof first === "string" ? first : undefined,
    objects: isWatched ? objects.filter((one) => (one.node ?? node) === node) : objects,
    errors: [...new Set([...errors, ...ruleErrors])],
    hasOnlyRuleErrors: errors.length === 0 && ruleErrors.length > 0,
    rulesByInvalidApp: reading.rulesByInvalidApp,
    warnings,
    isBlank: parsed.value.length === 0,
    dependencies: [...dependencies],
  };
}

function topOf(written: ParsedValue, environment: Environment | undefined, reading: Reading): Top {
  const place = (path: Path, text: string): string =>
    `${formatLocation(reading.name, written.locate(path))}: ${text}`;
  const unresolved: Path[] = [];
  const value =
    environment === undefined
      ? written.value
      : expandEnvironment(written.value, environment, {
          reject: (path, text) => void reading.errors.push(place(path, text)),
          warn: (path, text) => void reading.warnings.push(place(path, text)),
          onUnresolved: (path) => void unresolved.push(path),
        });
  const overlaps = (one: Path, other: Path): boolean =>
    one.every((key, at) => at >= other.length || String(key) === String(other[at]));
  const isExpanded = environment !== undefined;
  const hintAt = (path: Path): string => (isExpanded ? "" : expansionHint(value, path));
  return {
    value,
    isExpanded,
    describe: (path, text) =>
      unresolved.some((other) => overlaps(path, other)) ? [] : [place(path, text + hintAt(path))],
  };
}

function readObject(listed: Listed, { describe, isExpanded }: Top, reading: Reading): void {
  const { kind, path, value, site, sitePathOf } = listed;
  const { errors, seen } = reading;
  if (!isObject(value)) {
    const noun = `${kind === "apps" ? "an" : "a"} ${NOUNS[kind]}`;
    errors.push(...describe(path, `expected ${noun}, with fields such as "id"`));
    return;
  }
  const { id, node, ...fields } = unquoteValues(value);
  const isPlaced = kind === "machines" && typeof node === "string" && node !== "";
  const body: Fields = isPlaced || node === undefined ? fields : { ...fields, node };
  reading.apps.add(site ?? (kind === "apps" ? id : body["app"]));
  if (typeof id !== "string") {
    const fix = id === undefined ? 'has no "id"' : 'needs a string as its "id"; put it in quotes';
    errors.push(...describe([...path, "id"], `this ${NOUNS[kind]} ${fix}`));
    return;
  }
  const place = (line: string): string[] => {
    const field = fieldPathOf(line);
    if (sitePathOf === undefined)
      return describe([...path, ...field], `${NOUNS[kind]} ${id}: ${line}`);
    const written = sitePathOf(field);
    const text = line.slice(field.join(".").length);
    return describe([...path, ...written], `${written.join(".") || "site"}${text}`);
  };
  if (kind === "machines" && "node" in body)
    return void errors.push(...place("node: expected the name of a host"));
  const read = readDeclaration({ kind, id, body }, APP_SETTINGS);
  if (!read.ok) {
    for (const line of read.error) errors.push(...place(line));
    if (kind === "apps") reading.rulesByInvalidApp.set(id, rulesNamedIn(body["settings"]));
    return;
  }
  const { declaration, unusableRules } = read.value;
  const ruleErrors = [...unusableRules, ...nullSettingsProblems(kind, body)];
  for (const line of ruleErrors.flatMap(place)) reading.ruleErrors.push(line);
  const label = `${NOUNS[kind]} ${declaration.document.id}`;
  if (seen.has(label) && (site === undefined || kind !== "machines"))
    errors.push(...describe([...path, "id"], `${label} is defined twice`));
  seen.add(label);
  // After expansion, a remaining reference is one that the file has escaped.
  const ofObject = read.value.warnings.filter((line) => !(isExpanded && isAboutVariable(line)));
  const warnings = [...ofObject, ...(listed.warnings ?? [])].flatMap(place);
  for (const line of warnings) reading.warnings.push(line);
  reading.objects.push({
    declaration,
    body,
    warnings,
    site,
    ...(isPlaced && { node }),
    ...(listed.backendName !== undefined && { backendName: listed.backendName }),
    ...(listed.isSiteShared === true && { isSiteShared: true }),
  });
}

function rulesNamedIn(settings: unknown): readonly string[] {
  return Object.keys(isObject(settings) ? settings : {})
    .flatMap((typed) => APP_SETTINGS.nameOf(typed) ?? [])
    .filter((name) => APP_SETTINGS.isAccessRule(name) && !UNGUARDED.has(name) && name !== "routes");
}

export function unreadableFile(error: string): DocumentFile {
  return { objects: [], errors: [error], warnings: [], isBlank: false };
}

function* listObjects(top: unknown, reading: Reading, reject: Reject): Generator<Listed> {
  if (typeof top === "string" || [top].flat().some(isUnlistedSite)) {
    reject([], `expected a list of sites, as in ${SITES_EXAMPLE}`);
  } else if (Array.isArray(top)) {
    for (const [at, value] of top.entries()) yield { kind: "machines", path: [at], value };
  } else if (!isObject(top) || "id" in top || "state" in top) {
    yield { kind: "machines", path: [], value: top };
  } else {
    for (const [key, list] of Object.entries(top)) {
      const kind = LISTS.find((one) => one === key);
      if (kind === undefined) {
        // As in Compose files, `x-` keys hold YAML templates.
        if (key.startsWith("x-") || key === "$schema") continue;
        if (key === EXPAND_KEY) {
          if (flag.read(list) === undefined) reject([key], `${key}: expected true or false`);
          continue;
        }
        const hint = didYouMean(key, LISTS) || `; expected ${LISTS.join(", ")}`;
        reject([key], `${key}: unknown field${hint}`);
      } else if (Array.isArray(list)) {
        for (const [at, value] of list.entries()) {
          if (kind === "sites") yield* listSite({ path: [key, at], value }, reading, reject);
          else if (kind === "apps" && isObject(value) && isObject(value["settings"])) {
            const settings = withCaFiles(value["settings"], [key, at, "settings"], reading, reject);
            yield { kind, path: [key, at], value: { ...value, settings } };
          } else yield { kind, path: [key, at], value };
        }
      } else if (kind === "sites" && isObject(list)) {
        reject([key], `sites: expected a list, as in ${SITES_EXAMPLE}, or [[sites]] in TOML`);
      } else {
        reject([key], `${key}: expected a list, which is [] if empty, or [[${key}]] in TOML`);
      }
    }
  }
}

/** Recognizes a site that is missing the `sites` key above it. */
function isUnlistedSite(value: unknown): boolean {
  return isObject(value) && "hostnames" in value && ("backends" in value || "redirect" in value);
}

function listSite(
  { path, value }: Pick<Listed, "path" | "value">,
  reading: Reading,
  reject: Reject,
): Listed[] {
  if (!isObject(value)) {
    reject(path, 'expected a site, with fields such as "hostnames" and "backends"');
    return [];
  }
  const fields = withCaFiles(value, path, reading, reject);
  const objects = expandSite(fields, reading.node, (field, text) =>
    reject([...path, ...field], `${field.join(".")}: ${text}`),
  );
  const site = String(objects[0]?.value["id"]);
  const warnings = hasUnusedTls(fields, objects) ? [UNUSED_TLS] : [];
  if ("check" in fields && !("backends" in fields)) warnings.push(UNUSED_CHECK);
  const isSiteShared = typeof fields["app"] === "string";
  return objects.map((object, at) => ({
    ...object,
    path,
    site,
    isSiteShared,
    ...(at === 0 && { warnings }),
  }));
}

/** Reads the CA files that settings refer to, relative to the directory of the file that contains them. */
function withCaFiles(settings: Fields, path: Path, reading: Reading, reject: Reject): Fields {
  const locate = (written: string): string => {
    const file = resolve(dirname(reading.name), written);
    reading.dependencies.add(file);
    return file;
  };
  return inlineCaFiles(settings, locate, (field, text) =>
    reject([...path, ...field], `${field.join(".")}: ${text}`),
  );
}

const UNUSED_CHECK =
  "settings.check: has no effect without backends; give each of the paths its own check, or pass --check to patina deploy";
const UNUSED_TLS =
  "settings.upstream_tls: has no effect, because all backends use plain HTTP; write https:// before their addresses, or remove it";
const SITES_EXAMPLE = "sites: [{hostnames: example.com, backends: 3000}]";
const LISTS = [...DECLARED_KINDS, "sites"] as const;

/** The singular of each kind, for messages. */
export const NOUNS: Readonly<Record<DeclaredKind, string>> = {
  apps: "app",
  hostnames: "hostname",
  machines: "machine",
};
