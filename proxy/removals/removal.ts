/**
 * A removal is the CA's signed statement that a host's keys are no longer members. Its JSON form is
 * the same on disk and between hosts. docs/internals/decisions/0051-host-removals.md has the design.
 *
 * A removal has one signature for each cluster on the way from the removed host to the receiver. Each
 * signature also covers the earlier ones, so a receiver that can verify only its own cluster's can pass
 * the earlier ones on without the risk that a member has replaced or omitted them.
 */
import { hash, sign, verify, type KeyObject } from "node:crypto";
import { promisify } from "node:util";
import { parseObject } from "#model/settings/setting-values.ts";

export interface RemovalStatement {
  /** The host's node name. */
  readonly name: string;
  /** The pins of the host's keys: its own cluster's, then the global cluster's if it has one. */
  readonly keys: readonly string[];
  /** The first key of the next host that joined under this name, or null if none has. */
  readonly successor: string | null;
  /** Unix time after which no certificate of these keys is valid. */
  readonly expiresAtMs: number;
}

export interface Removal extends RemovalStatement {
  readonly format: 1;
  /** `ca` is the pin of the CA's key, and `value` an ECDSA signature over SHA-256 in base64. */
  readonly signatures: readonly { readonly ca: string; readonly value: string }[];
}

/** Signs a statement with each of the CAs in order. */
export async function signRemoval(
  statement: RemovalStatement,
  authorities: readonly { readonly pin: string; readonly privateKey: KeyObject }[],
): Promise<Removal> {
  const signatures: Removal["signatures"][number][] = [];
  for (const { pin, privateKey: key } of authorities) {
    const value = await signAsync("sha256", signedBytes(statement, signatures), { key, ...P1363 });
    signatures.push({ ca: pin, value: value.toString("base64") });
  }
  return { format: 1, ...statement, signatures };
}

/**
 * Returns the removal up to its last signature by one of `authorities`, which maps pins to public keys.
 * Returns null if there is no such signature or it is invalid.
 */
export function verifyRemoval(
  removal: Removal,
  authorities: ReadonlyMap<string, KeyObject>,
): Removal | null {
  const at = removal.signatures.findLastIndex(({ ca }) => authorities.has(ca));
  const { ca = "", value = "" } = removal.signatures[at] ?? {};
  const key = authorities.get(ca);
  if (key?.asymmetricKeyType !== "ec") return null;
  const bytes = signedBytes(removal, removal.signatures.slice(0, at));
  if (!verify("sha256", bytes, { key, ...P1363 }, Buffer.from(value, "base64"))) return null;
  return { ...removal, signatures: removal.signatures.slice(0, at + 1) };
}

/** Parses a removal without verifying it. Returns null if it is malformed or has another format. */
export function parseRemoval(text: string): Removal | null {
  const { format, name, keys, successor, expiresAtMs, signatures } = parseObject(text) ?? {};
  if (format !== 1 || !matches(name, NAME) || !Number.isSafeInteger(expiresAtMs)) return null;
  if (!isList(keys, 2) || !keys.every((key) => matches(key, PIN))) return null;
  if ((successor !== null && !matches(successor, PIN)) || !isList(signatures, 3)) return null;
  const parsed = signatures.flatMap((signature) => {
    const { ca, value } = (signature ?? {}) as Record<string, unknown>;
    return matches(ca, PIN) && matches(value, SIGNATURE) ? { ca, value } : [];
  });
  if (parsed.length < signatures.length) return null;
  return { format, name, keys, successor, expiresAtMs: expiresAtMs as number, signatures: parsed };
}

/** Returns a hexadecimal hash that is equal for all signed copies of a statement. */
export function statementIdOf(statement: RemovalStatement): string {
  return hash("sha256", signedBytes(statement, [])).slice(0, 32);
}

/** Returns an ID that also distinguishes the copies of a statement that different CAs have signed. */
export function removalIdOf(removal: Removal): string {
  const signers = hash("sha256", removal.signatures.map(({ ca }) => ca).join()).slice(0, 16);
  return `${statementIdOf(removal)}-${signers}`;
}

/**
 * Returns, for each name that has a removal, whether its machines must receive no traffic. They do
 * receive traffic if the name has a successor that has not been removed itself. The result depends
 * neither on clocks nor on the order of arrival, so replaying an old removal cannot change it.
 */
export function blockedNamesOf(all: readonly RemovalStatement[]): Map<string, boolean> {
  const removals = all.filter((one) => isAboutHost(one) && !isTakeover(one));
  const removedKeys = new Set(removals.flatMap(({ keys }) => keys));
  const isBlockedByName = new Map<string, boolean>();
  for (const { name, successor } of removals) {
    const hasRejoined = successor !== null && !removedKeys.has(successor);
    isBlockedByName.set(name, !hasRejoined && isBlockedByName.get(name) !== false);
  }
  return isBlockedByName;
}

/** Returns false for a statement about join tokens, whose name starts with an underscore. */
export function isAboutHost({ name }: RemovalStatement): boolean {
  return !name.startsWith("_");
}

/**
 * Returns the statement that bans the keys of a dead host whose name a new host has taken. Older releases
 * accept no further field, so its odd expiry time marks it. An operator's removal expires at midnight.
 */
export function takeoverOf(
  name: string,
  keys: readonly string[],
  successor: string,
  untilMs: number,
): RemovalStatement {
  return { name, keys, successor, expiresAtMs: 2 * Math.floor(untilMs / 2) + 1 };
}

export function isTakeover({ successor, expiresAtMs }: RemovalStatement): boolean {
  return successor !== null && expiresAtMs % 2 === 1;
}

/** The leading bracket and label keep these bytes distinct from anything else that a CA signs. */
function signedBytes(
  { name, keys, successor, expiresAtMs }: RemovalStatement,
  earlier: Removal["signatures"],
): Buffer {
  const signatures = earlier.map(({ ca, value }) => [ca, value]);
  const fields = ["patina host removal", 1, name, keys, successor, expiresAtMs, signatures];
  return Buffer.from(JSON.stringify(fields));
}

function matches(value: unknown, pattern: RegExp): value is string {
  return typeof value === "string" && pattern.test(value);
}

function isList(value: unknown, lengthMax: number): value is unknown[] {
  return Array.isArray(value) && value.length >= 1 && value.length <= lengthMax;
}

const signAsync = promisify(sign);
const P1363 = { dsaEncoding: "ieee-p1363" } as const;
const NAME = /^[\w.-]{1,63}$/;
const PIN = /^[0-9a-f]{40}$/;
/** Long enough for P-384. With three of these, the largest removal still fits a direct message. */
const SIGNATURE = /^[A-Za-z0-9+/=]{1,128}$/;
