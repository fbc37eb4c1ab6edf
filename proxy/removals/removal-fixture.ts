/** Creates CAs and signed removals for tests. */
import { generateKeyPairSync, hash, type KeyObject } from "node:crypto";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import type { RemovalStatement } from "./removal.ts";

interface TestAuthority {
  readonly pin: string;
  readonly privateKey: KeyObject;
  /** The trusted CAs of a host in this CA's cluster. */
  readonly trusted: ReadonlyMap<string, KeyObject>;
}

export function createAuthority(namedCurve = "P-256"): TestAuthority {
  const { privateKey, publicKey } = generateKeyPairSync("ec", { namedCurve });
  const pin = pinOf(publicKey);
  return { pin, privateKey, trusted: new Map([[pin, publicKey]]) };
}

/** Returns a distinct key pin for each label. */
export function keyOf(label: string): string {
  return hash("sha1", label);
}

/** Returns a statement that removes the key with the label `name`, and expires in the year 2100. */
export function statementOf(name: string, rest: Partial<RemovalStatement> = {}): RemovalStatement {
  return { name, keys: [keyOf(name)], successor: null, expiresAtMs: Date.UTC(2100, 0), ...rest };
}
