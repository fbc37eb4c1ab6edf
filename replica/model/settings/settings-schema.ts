/**
 * Reads, merges and stores app settings. The proxy defines which settings exist, and passes its schema to
 * the replica's API. All settings of an app are one column of JSON, so an app never runs with half of a
 * change.
 */
import { syntaxHint, type SyntaxTree, syntaxWarnings } from "./foreign-syntax.ts";
import { protect, unprotect } from "./protected-settings.ts";
import { isObject, parseObject, type ValueReader, type ValueProblem } from "./setting-values.ts";
import { LONG_ROW_KEY } from "./long-settings.ts";

/** Settings by name. */
export type AppSettings = Readonly<Record<string, unknown>>;

export type SettingReaders = Readonly<Record<string, ValueReader<unknown>>>;

/**
 * The type of the settings that a set of parsers produces. A setting that is absent has the edge's
 * default.
 */
export type SettingsOf<Readers extends SettingReaders> = {
  readonly [Name in keyof Readers]?: Exclude<ReturnType<Readers[Name]["read"]>, undefined>;
};

export interface SettingProblem {
  /** The name as it was written, or "" for a problem with the whole document. */
  readonly name: string;
  readonly allowed: string;
  /** The position and value of the invalid part of a structured setting. */
  readonly path?: ValueProblem["path"];
  readonly found?: unknown;
}

interface ParsedSettings<Settings = AppSettings> {
  /** The valid settings, normalized, so that equal settings have equal JSON. */
  readonly settings: Settings;
  readonly problems: readonly SettingProblem[];
}

interface ParsedColumn<Settings = AppSettings> extends ParsedSettings<Settings> {
  /** Access rules that the app has and this version cannot apply. If there is one, deny every request. */
  readonly brokenRules: readonly string[];
}

/** Maximum number of characters of JSON. Every edge keeps the settings of every app in memory. */
export const SETTINGS_LENGTH_MAX = 524_288;
/** The column of an app that is public on purpose. Null is also the value of a row that has partly arrived. */
export const EMPTY_SETTINGS = "{}";

export class SettingsSchema<Readers extends SettingReaders = SettingReaders> {
  /** All names, in the order in which settings are stored. */
  readonly names: readonly string[];
  readonly #readers: Readers;
  readonly #accessRules: readonly string[];
  readonly #syntax: SyntaxTree;
  readonly #nameByLetters: ReadonlyMap<string, string>;

  /** `accessRules` names the settings that restrict access, and must therefore never be ignored. */
  constructor(readers: Readers, accessRules: readonly string[] = [], syntax: SyntaxTree = {}) {
    const released = RELEASED_ORDER.filter((name) => name in readers);
    this.names = [...new Set([...released, ...Object.keys(readers).toSorted()])];
    this.#readers = readers;
    this.#accessRules = accessRules;
    this.#syntax = syntax;
    this.#nameByLetters = new Map(this.names.map((name) => [lettersOf(name), name]));
  }

  /** Returns a setting's name for any letter case, with or without dashes and underscores. */
  nameOf(typed: string): string | null {
    if (Object.hasOwn(this.#readers, typed)) return typed;
    return this.#nameByLetters.get(lettersOf(typed)) ?? null;
  }

  isAccessRule(name: string): boolean {
    return this.#accessRules.includes(name);
  }

  /** `name` must be one of `names`. */
  readerOf(name: string): ValueReader<unknown> {
    return this.#readers[name] as ValueReader<unknown>;
  }

  /** Describes a value that the reader of the setting `name` has rejected. */
  problemWith(name: string, written: unknown): Omit<SettingProblem, "name"> {
    const { allowed, locate } = this.readerOf(name);
    const part = locate?.(written);
    const hint = syntaxHint(this.#syntax, [name, ...(part?.path ?? [])], part?.found ?? written);
    return { ...part, allowed: (part?.allowed ?? allowed) + hint };
  }

  /** Finds values in another proxy's syntax among normalized settings. Each line starts with a path. */
  syntaxWarnings(settings: AppSettings | null): string[] {
    return syntaxWarnings(this.#syntax, settings).map(
      ({ keys, warning }) => `settings.${keys.join(".")}: ${warning}`,
    );
  }

  /**
   * Validates settings as a user wrote them. A value of null means that the setting is not set. Values
   * that come from `valid`, an earlier result of this method, are not parsed again.
   */
  read(written: unknown, valid: AppSettings = {}): ParsedSettings<SettingsOf<Readers>> {
    if (!isObject(written)) return UNUSABLE;
    const values = new Map<string, unknown>();
    const problems: SettingProblem[] = [];
    for (const [typed, raw] of Object.entries(written)) {
      const name = this.nameOf(typed);
      if (name === null) {
        problems.push({ name: typed, allowed: `a setting's name: ${this.names.join(", ")}` });
      } else if (raw !== null) {
        const value = raw === valid[name] ? raw : this.readerOf(name).read(raw);
        if (value === undefined) problems.push({ name: typed, ...this.problemWith(name, raw) });
        else values.set(name, value);
      }
    }
    for (const name of values.keys()) {
      const { requires } = this.readerOf(name);
      if (requires === undefined || values.get(requires) === true) continue;
      values.delete(name);
      problems.push({ name, allowed: `only with ${requires}: true` });
    }
    const entries = this.names.filter((name) => values.has(name));
    const settings = Object.fromEntries(entries.map((name) => [name, values.get(name)]));
    if ((this.toColumn(settings)?.length ?? 0) > SETTINGS_LENGTH_MAX) return UNUSABLE;
    return { settings: settings as SettingsOf<Readers>, problems };
  }

  /** Reads the column `apps.settings`, into which SQL may have written anything. */
  readColumn(column: string): ParsedColumn<SettingsOf<Readers>> {
    const { stored, rules } = this.decodeColumn(column);
    const { settings, problems } = this.read(stored);
    const invalid = new Set(problems.map(({ name }) => this.nameOf(name)));
    const brokenRules = rules.filter((name) => invalid.has(name) || !(name in settings));
    return { settings, problems, brokenRules };
  }

  /**
   * Returns the unvalidated settings in a column, or null if the column is too long or not an object. `rules`
   * names every access rule that the column contains or refers to, including those of later versions.
   */
  decodeColumn(column: string): { stored: AppSettings | null; rules: readonly string[] } {
    if (column.length > SETTINGS_LENGTH_MAX) return { stored: null, rules: this.#accessRules };
    const parsed = parseObject(column || "{}");
    if (parsed === null) {
      // Only SQL can store such a column. Any mention of a rule then denies all requests.
      const letters = lettersOf(column);
      const rules = this.#accessRules.filter((name) => letters.includes(lettersOf(name)));
      return { stored: null, rules };
    }
    const { [LONG_ROW_KEY]: _longRow, ...own } = parsed;
    const { stored, rules } = unprotect(own);
    return { stored, rules: [...new Set([...rules, ...this.#rulesIn(stored)])] };
  }

  /**
   * Returns the `apps.settings` column for some settings, or null if there are none. The access
   * rules in `moreRules` stay marked as required.
   */
  toColumn(settings: AppSettings, moreRules: readonly string[] = []): string | null {
    const rules = [...new Set([...this.#rulesIn(settings), ...moreRules])].toSorted();
    const column = JSON.stringify(protect(settings, rules));
    return column === "{}" ? null : column;
  }

  /** Maps are merged by key, so an app that adds a header does not lose the platform's headers. */
  merge<Settings extends AppSettings>(own: Settings, defaults: Settings): Settings {
    const settings: Record<string, unknown> = { ...defaults, ...own };
    for (const [name, value] of Object.entries(own)) {
      const base = defaults[name];
      if (this.readerOf(name).isMap === true && isObject(base) && isObject(value)) {
        settings[name] = { ...base, ...value };
      }
    }
    return settings as Settings;
  }

  #rulesIn(stored: AppSettings): string[] {
    // A flag that is turned off restricts nothing.
    const isOn = (name: string, value: unknown): boolean =>
      value !== null && (typeof value === "object" || this.readerOf(name).read(value) !== false);
    const named = Object.entries(stored).map(([typed, value]) => ({
      name: this.nameOf(typed),
      value,
    }));
    return this.#accessRules.filter((name) =>
      named.some((one) => one.name === name && isOn(name, one.value)),
    );
  }
}

/** Returns a name without the letter case, dashes and underscores that users may vary. */
export function lettersOf(name: string): string {
  return name.toLowerCase().replaceAll(/[-_]/g, "");
}

/**
 * The order in which released versions store their settings. Other settings follow alphabetically. A
 * different order would rewrite the row of every app that is published again after an upgrade.
 */
const RELEASED_ORDER = (
  "response_timeout_ms body_timeout_ms tunnel_idle_timeout_ms queue_timeout_ms queue_share" +
  " body_bytes_max buffer_bytes_max limit_by sticky_cookie sticky_header preferred_regions" +
  " required_regions excluded_regions redirect_https via request_headers response_headers replay" +
  " replay_body_bytes_max replay_from auto_start_machines auto_stop_after_ms min_machines_running" +
  " wake_timeout_ms"
).split(" ");

const UNUSABLE = {
  settings: {},
  problems: [
    { name: "", allowed: `an object of at most ${SETTINGS_LENGTH_MAX} characters of JSON` },
  ],
};
