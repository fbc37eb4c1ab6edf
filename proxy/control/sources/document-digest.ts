/** Computes `Declaration.digest`. The replica thread uses this without the schemas of documents. */
import { hash } from "node:crypto";

export function digestOf(document: object): string {
  return hash("sha256", JSON.stringify(document), "base64url").slice(0, DIGEST_LENGTH);
}

/** 132 bits in base64. */
const DIGEST_LENGTH = 22;
