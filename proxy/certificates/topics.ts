/** The messages about certificates between the data planes, the lookup thread and the replicas. */
import type { Statement } from "#replica/types.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import { callTopic, eventTopic } from "../threads/thread-bus.ts";
import type { RecordKind } from "./records.ts";

/** The outcome of looking up the certificate that is stored under one name. */
export type LookupResult =
  /** `tlsOffApp` is the app that has published the name with `tls: off`. */
  | { readonly kind: "none"; readonly tlsOffApp?: string }
  /** The database cannot be read, or the stored certificate cannot be decrypted. */
  | { readonly kind: "failed" }
  | { readonly kind: "found"; readonly certificate: TlsCertificate; readonly notAfterMs: number };

type RecordKey = readonly [name: string, kind: RecordKind];

/** Records have changed in a cluster's database. Null means that any record may have. */
export const RECORDS_CHANGED = eventTopic<readonly RecordKey[] | null>("changed");

/** Finds the certificate that is stored under a hostname or wildcard. */
export const FIND_CERTIFICATE = callTopic<string, LookupResult>("lookup");

/** Returns `RecordReader.isPublic` for the regional database. */
export const IS_PUBLIC_IN_REGION = callTopic<string, boolean>("public-in-region");

/** Returns the TLS-ALPN-01 challenge certificate for a hostname. */
export const FIND_TLS_CHALLENGE = callTopic<string, TlsCertificate | null>("challenge");

/** Returns the response to a pending HTTP-01 challenge. */
export const FIND_HTTP_CHALLENGE = callTopic<{ hostname: string; token: string }, string | null>(
  "http-challenge",
);

/** Commits a transaction in each cluster. See `Replica.publish`. */
export const PUBLISH_RECORDS = {
  regional: callTopic<readonly Statement[], boolean>("publish-regional"),
  global: callTopic<readonly Statement[], boolean>("publish-global"),
};
