/**
 * Stored certificates as the API reports them, and the interface through which its routes act. Only the
 * OpenAPI document loads the schemas.
 */
import { z } from "zod";
import type { JsonOf } from "#replica/api/api-description.ts";
import type { HostnamePage } from "./hostname-list.ts";

export const CertificateView = z
  .object({
    source: z.enum(["uploaded", "acme"]),
    validity: z.enum(["valid", "expiring", "expired", "early", "damaged"]),
    not_before: z.int(),
    not_after: z.int(),
    names: z.array(z.string()),
    issuer: z.string(),
    serial: z.string(),
    edge_key: z.string().describe("ID of the edge key that the private key is encrypted to."),
  })
  .describe("A stored certificate as the API shows it. Times are in Unix milliseconds.");
export type CertificateView = JsonOf<typeof CertificateView>;

const DnsRecord = z.object({
  type: z
    .string()
    .describe("`A`, `AAAA`, `CNAME`, or `ALIAS` for a CNAME that the DNS provider flattens."),
  name: z.string(),
  value: z.string(),
});
const DnsProblem = z.object({
  code: z.string().describe("`missing`, `elsewhere`, `caa`, `lookup`, `delegation` or `wildcard`."),
  message: z.string(),
});

export const HostnameView = z.object({
  hostname: z.string(),
  certificates: z.array(CertificateView),
  status: z
    .object({
      state: z.string(),
      reason: z.string(),
      since: z.int(),
    })
    .nullable()
    .describe("The progress of ACME, or null if it does not manage the hostname."),
  dns: z.object({
    subdomain: z.array(DnsRecord).describe("The records to create if the hostname is a subdomain."),
    apex: z.array(DnsRecord).describe("The records to create if it is the apex of its zone."),
    problems: z.array(DnsProblem).describe("The mistakes that the latest check has found."),
  }),
  renewal_requested_at: z.number().nullable(),
});
export type HostnameView = JsonOf<typeof HostnameView>;

export const InternalRootView = z.object({
  certificate: z.string().describe("The root certificate of the internal CA, in PEM format."),
  zones: z.array(z.string()).describe("The domains whose names it can certify."),
});
export type InternalRootView = JsonOf<typeof InternalRootView>;

export interface Upload {
  readonly files: readonly { readonly name: string; readonly base64: string }[];
  readonly password: string | undefined;
}

export interface CertificateBackend {
  list(page: HostnamePage): Promise<readonly HostnameView[]>;
  get(hostname: string): Promise<HostnameView>;
  put(hostname: string, upload: Upload): Promise<object>;
  /** Returns false if there was no such certificate. */
  remove(hostname: string, source: CertificateView["source"]): Promise<boolean>;
  /** Returns null if the internal CA has not been created. */
  root(): Promise<InternalRootView | null>;
  renew(hostname: string): Promise<unknown>;
  reseal(page: { readonly after: string; readonly discards: boolean }): Promise<object>;
}
