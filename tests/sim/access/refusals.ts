/**
 * Describes access settings by the requests that they refuse, one bit for each. "At least as strict" then means
 * "superset", so the checks do not depend on `compareProtection`, which they test.
 */
import { isDeepStrictEqual } from "node:util";
import { assert } from "#base/errors.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";

/** A group of settings whose bits no other group affects. */
export interface RuleKind {
  readonly names: readonly string[];
  readonly bits: number;
  /** The bit that every value sets, if a guard requires this kind of rule. Otherwise 0. */
  readonly guardedBit: number;
  /** The settings by the bits that they refuse. */
  readonly values: ReadonlyMap<number, AppSettings>;
}

const [ALICE, BOB] = ["alice", "bob"].map((name) => `${name}:$2b$10$${".".repeat(53)}`);
const block = (...paths: string[]) => ({
  routes: paths.map((path) => ({ match: { path_prefix: path }, respond: { status: 403 } })),
});

export const KINDS: readonly RuleKind[] = [
  // The bits stand for any outside address, 10.1.0.1 and 10.2.0.1.
  kindOf(["ip_allow"], 0b1, [
    [0b001, { ip_allow: ["10.0.0.0/8"] }],
    [0b101, { ip_allow: ["10.1.0.0/16"] }],
    [0b011, { ip_allow: ["10.2.0.0/16"] }],
  ]),
  // The bits stand for an anonymous visitor, Alice, Bob, and an anonymous request for /health.
  kindOf(["basic_auth", "auth_public_paths"], 0b1 << 3, [
    [0b1101 << 3, { basic_auth: [ALICE] }],
    [0b1011 << 3, { basic_auth: [BOB] }],
    [0b1001 << 3, { basic_auth: [ALICE, BOB] }],
    [0b0101 << 3, { basic_auth: [ALICE], auth_public_paths: ["/health"] }],
  ]),
  kindOf(["ip_deny"], 0, [
    [0b01 << 7, { ip_deny: ["192.0.2.1"] }],
    [0b10 << 7, { ip_deny: ["192.0.2.2"] }],
    [0b11 << 7, { ip_deny: ["192.0.2.1", "192.0.2.2"] }],
  ]),
  kindOf(["routes"], 0, [
    [0b01 << 9, block("/admin")],
    [0b10 << 9, block("/debug")],
    [0b11 << 9, block("/admin", "/debug")],
  ]),
];
export const ALL = KINDS.reduce((bits, kind) => bits | kind.bits, 0);

export function settingsOf(refusals: number): AppSettings {
  return Object.assign({}, ...KINDS.map(({ bits, values }) => values.get(refusals & bits)));
}

export function columnOf(refusals: number): string {
  return APP_SETTINGS.toColumn(settingsOf(refusals)) ?? "{}";
}

/** Reverses `columnOf`. */
export function refusalsOf(column: string | null): number | "closed" {
  const { settings, brokenRules } = APP_SETTINGS.readColumn(column ?? "");
  if (brokenRules.length > 0) return "closed";
  return KINDS.reduce((refusals, { names, values }) => {
    const isEqual = (value: AppSettings): boolean =>
      names.every((name) => isDeepStrictEqual(value[name], (settings as AppSettings)[name]));
    const match = values.entries().find(([, value]) => isEqual(value));
    assert(match !== undefined, `no host has written these settings: ${column}`);
    return refusals | match[0];
  }, 0);
}

function kindOf(names: string[], guardedBit: number, list: [number, AppSettings][]): RuleKind {
  const values = new Map<number, AppSettings>([[0, {}]]);
  for (const [bits, value] of list) values.set(bits, APP_SETTINGS.read(value).settings);
  return { names, guardedBit, values, bits: list.reduce((all, [bits]) => all | bits, 0) };
}
