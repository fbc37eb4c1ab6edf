/**
 * Reads the app settings that an `ExtensionRef` filter attaches to a route's rule. They are YAML in a
 * ConfigMap of the route's namespace. Unlike an annotation, a filter fails the rule's requests in a
 * controller that cannot apply it, and a ConfigMap needs no custom resource definition.
 */
import { failure, type Result, success } from "#base/result.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { resolveAuthUrl } from "./auth-destinations.ts";
import type { Fault, Model } from "./model.ts";
import { type ExtendedRule, keyOf, type RouteRule, SETTINGS_KEY } from "./resources.ts";
import { limitSettings } from "./route-settings.ts";
import type { RuleConverter } from "./rules.ts";

type Settings = Readonly<Record<string, unknown>>;

/** There is one instance for each translation of a route. */
export class SettingsFilters {
  /** Describes the values that have been lowered, or that are written for another proxy. */
  readonly notes = new Set<string>();
  readonly #model: Model;
  readonly #namespace: string;
  readonly #converter: RuleConverter;

  constructor(model: Model, namespace: string, converter: RuleConverter) {
    this.#model = model;
    this.#namespace = namespace;
    this.#converter = converter;
  }

  /** Replaces a rule's filter with its settings, or with the reason why they cannot be applied. */
  apply(rule: RouteRule): ExtendedRule {
    const { own = [], filters = [] } = Object.groupBy(rule.filters ?? [], ({ extensionRef }) =>
      extensionRef?.kind === "ConfigMap" && !extensionRef.group ? "own" : "filters",
    );
    const name = own[0]?.extensionRef?.name;
    if (name === undefined) return rule;
    if (own.length > 1) return { ...rule, obstacle: "a rule can refer to only one ConfigMap" };
    if (filters.some(({ type }) => type === "RequestRedirect"))
      return { ...rule, obstacle: "settings apply to backends, and a redirect has none" };
    const read = this.#read(name);
    if (read.ok) {
      const owner = `settings.${this.#namespace}.${name}`;
      return { ...rule, filters, attached: { owner, settings: read.value } };
    }
    const fault: Fault = {
      reason: "InvalidSettings",
      message: `ConfigMap ${name}: ${read.error}`.slice(0, MESSAGE_LENGTH_MAX),
    };
    this.#converter.backendFault ??= fault;
    return { ...rule, obstacle: fault.message };
  }

  #read(name: string): Result<Settings, string> {
    const model = this.#model;
    const object = model.inputs.ConfigMap.get(keyOf({ namespace: this.#namespace, name }));
    if (object?.data?.[SETTINGS_KEY] === undefined)
      return failure(`it does not exist, or lacks the key ${SETTINGS_KEY}`);
    const parsed = model.settings.parseSettings(object);
    if (!parsed.ok) return parsed;
    // An unset variable in a template must not remove a protection.
    const empty = Object.keys(parsed.value).find((key) => parsed.value[key] === null);
    if (empty !== undefined) return failure(`${empty} has no value`);
    const { forward_auth: auth, basic_auth: users, ...others } = parsed.value;
    const lines = isObject(users) ? this.#readUsers(users) : success(users);
    if (!lines.ok) return lines;
    const limited = limitSettings(model, { ...others, basic_auth: lines.value });
    if (!limited.ok) return limited;
    const { settings, notes } = limited.value;
    for (const note of [...notes, ...model.settings.syntaxWarningsOf(settings)])
      this.notes.add(`ConfigMap ${name}: ${note}`);
    if (auth === undefined) return success(settings);
    const check = this.#readAuth(auth);
    return check.ok ? success({ ...settings, ...check.value }) : check;
  }

  /** Reads `{secret: NAME}`, which names an htpasswd file in the key `auth` of an Opaque Secret. */
  #readUsers({ secret: name, ...others }: Settings): Result<unknown, string> {
    if (typeof name !== "string" || Object.keys(others).length > 0)
      return failure("basic_auth needs a list of users, or only the key secret");
    const secret = this.#model.inputs.PasswordSecret.get(
      keyOf({ namespace: this.#namespace, name }),
    );
    const file = secret?.data?.["auth"];
    if (file) return success(file.split("\n"));
    return failure(`there is no Opaque Secret ${name} with users in the key "auth"`);
  }

  #readAuth(written: unknown): Result<Settings, string> {
    const { url, ...options } = isObject(written) ? written : ({} as Settings);
    if (typeof url !== "string" || ["app", "service", "path"].some((key) => key in options))
      return failure("forward_auth needs url instead of app, service and path");
    // A check uses HTTP even for a GRPCRoute.
    const from = { kind: "HTTPRoute", namespace: this.#namespace };
    const found = resolveAuthUrl(this.#model, from, url);
    if (!found.ok) return failure(`forward_auth.url cannot be used, because ${found.error}`);
    const { key, attached, path } = found.value;
    const app = this.#converter.use(key, attached);
    return this.#model.settings.readSettings({ forward_auth: { ...options, app, path } });
  }
}

const MESSAGE_LENGTH_MAX = 1_000;
