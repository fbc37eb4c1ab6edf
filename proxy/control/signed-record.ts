/**
 * A JSON value with a CA's signature, as one string that can be stored where any member can write:
 *
 *     LABEL.RECORD.SIGNATURE      (JSON and ECDSA over SHA-256, both in base64url)
 *
 * The signature covers the label, so a record of one kind is never valid as another.
 */
import { type KeyObject, sign, verify } from "node:crypto";
import { promisify } from "node:util";
import { tryParseJson } from "#base/text/json.ts";

/** `keyPem` is the private key of a CA. */
export function signRecord(label: string, value: object, keyPem: string): string {
  const signed = `${label}.${Buffer.from(JSON.stringify(value)).toString("base64url")}`;
  const signature = sign("sha256", Buffer.from(signed), { key: keyPem, ...P1363 });
  return `${signed}.${signature.toString("base64url")}`;
}

/** Returns the value of a record without verifying it, or undefined if it is malformed or has another label. */
export function readRecordValue(label: string, text: string): unknown {
  const [found, value = ""] = text.split(".");
  return found === label ? tryParseJson(Buffer.from(value, "base64url").toString()) : undefined;
}

export function isSignedBy(text: string, key: KeyObject): boolean {
  return key.asymmetricKeyType === "ec" && verify("sha256", ...verifyArguments(text, key));
}

/** Like `isSignedBy`, but runs on the thread pool. */
export async function checkSignature(text: string, key: KeyObject): Promise<boolean> {
  if (key.asymmetricKeyType !== "ec") return false;
  return await verifyAsync("sha256", ...verifyArguments(text, key));
}

function verifyArguments(text: string, key: KeyObject) {
  const at = text.lastIndexOf(".");
  const signature = Buffer.from(text.slice(at + 1), "base64url");
  return [Buffer.from(text.slice(0, at)), { key, ...P1363 }, signature] as const;
}

const verifyAsync = promisify(verify);
const P1363 = { dsaEncoding: "ieee-p1363" } as const;
