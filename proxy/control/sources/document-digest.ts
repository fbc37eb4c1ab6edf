/** Computes `Declaration.digest`. The replica thread uses this without the schemas of documents. */
import { hash } from "node:crypto";
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";
import type { Declaration } from "./source-update.ts";

export function digestOf(document: object): string {
  return hash("sha256", JSON.stringify(document), "base64url").slice(0, DIGEST_LENGTH);
}

/** Hosts of 0.6 store empty settings as null, and must get the same digests for the same site. */
export function appDigestOf({ document, digest }: Declaration): string {
  const isEmpty = "settings" in document && document.settings === EMPTY_SETTINGS;
  return isEmpty ? digestOf({ ...document, settings: null }) : digest;
}

/** 132 bits in base64. */
const DIGEST_LENGTH = 22;
