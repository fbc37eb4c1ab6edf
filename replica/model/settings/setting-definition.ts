/** Defines an app setting: its parser, and the decisions that every setting needs. */
import type { SyntaxTree } from "./foreign-syntax.ts";
import type { ValueReader } from "./setting-values.ts";

export interface SettingPolicy {
  /**
   * The customers that may set it, in addition to the operator. An app `token` may set what affects only
   * the app's own requests. A Kubernetes `namespace` may not name other apps or configure a hostname's app.
   */
  readonly writers: readonly ("token" | "namespace")[];
  /**
   * The effect of Docker labels on the setting:
   *
   * - `owned`: The labels set and remove it. An access rule always outlives its label.
   * - `persistent`: It protects the app, so it outlives its label too.
   * - `shared`: The operator's value stays unless a label replaces it.
   * - `forbidden`: The operator switches it during a deploy, so labels neither set nor remove it.
   */
  readonly label: "owned" | "persistent" | "shared" | "forbidden";
  /** Checks each string in the value for another proxy's syntax. Null if the value has no free text. */
  readonly syntax: SyntaxTree | null;
}

export type SettingDefinitions = Readonly<Record<string, ValueReader<unknown> & SettingPolicy>>;

export function defineSetting<Reader extends ValueReader<unknown>>(
  reader: Reader,
  policy: SettingPolicy,
): Reader & SettingPolicy {
  return { ...reader, ...policy };
}
