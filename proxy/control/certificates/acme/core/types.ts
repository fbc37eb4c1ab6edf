/** Inputs and outputs of the order schedule. All times are Unix milliseconds. */

export interface Status {
  readonly state: "waiting-for-dns" | "ordering" | "active" | "rate-limited" | "failed";
  readonly reason: string;
  /** True if the cause is not specific to the hostname, so that an edge that takes over retries soon. */
  readonly isTransient?: boolean | undefined;
  readonly problems?: readonly DnsFinding[] | undefined;
}

/** One mistake in a hostname's DNS records. */
export interface DnsFinding {
  readonly code: string;
  readonly message: string;
}

export interface IssuedCertificate {
  /** When the certificate was stored. A different value means a different certificate. */
  readonly at: number;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
  /** True if it is from a staging CA that is no longer configured. Browsers reject it. */
  readonly isStaging?: boolean;
}

/** The replicated state of one hostname. */
export interface HostnameFacts {
  readonly hostname: string;
  /** The app that the hostname routes to, or an empty string. */
  readonly app: string;
  /** Whether the hostname is published and needs an automatic certificate. */
  readonly isManaged: boolean;
  readonly certificate: IssuedCertificate | null;
  readonly status: (Status & { readonly at: number }) | null;
  readonly renewalRequestedAtMs: number | null;
}

export interface OrderFailure {
  readonly kind: "failed";
  /**
   * `ca`: the CA accepts no orders at all. `new-orders`: it accepts only renewals. `hostname-at-ca`:
   * another CA may issue the certificate. `hostname`: every CA would fail in the same way.
   */
  readonly scope: "ca" | "new-orders" | "hostname-at-ca" | "hostname";
  /** Identifies the kind of failure. Unlike `reason`, it is the same for every retry. */
  readonly cause: string;
  readonly reason: string;
  readonly isRateLimit: boolean;
  /** True if the CA or the platform has failed, and the hostname's owner has nothing to fix. */
  readonly isOutage: boolean;
  /** `none`: the CA has created no order. `resumable`: the next attempt continues it. `spent`: it is lost. */
  readonly order: "none" | "resumable" | "spent";
  /** The wait that the CA has asked for, or 0. */
  readonly retryAfterMs: number;
}

/** Where the cause of a failure lies. `platform` includes the CA and the account. */
export type FailureOrigin = "platform" | "hostname" | "app_limit";

export type OrderResult =
  | OrderFailure
  /** The certificate has been stored. */
  | { readonly kind: "issued" }
  /** The CA has another order that replaces the current certificate. */
  | { readonly kind: "already-replaced" };

/** The CA's suggestion for when to renew (RFC 9773). */
export interface RenewalInfo {
  readonly startMs: number;
  readonly endMs: number;
  /** When to request the information again, or 0 if the CA has not specified it. */
  readonly retryAfterMs: number;
}

export interface OrderTask {
  readonly kind: "order";
  readonly hostname: string;
  /** Index of the CA, where 0 is the primary one. */
  readonly ca: number;
  /** Number of failed validations so far, which selects the challenge type. */
  readonly failedValidations: number;
  /** Whether the order may name the certificate that it replaces. */
  readonly mayReplace: boolean;
}

/** The reason why a hostname's DNS records do not allow a validation. */
export interface DnsProblem {
  readonly cause: string;
  readonly reason: string;
  readonly findings?: readonly DnsFinding[];
}

/** The DNS records on which the validation of a hostname depends. */
export interface DnsRecords {
  /** Changes with the addresses and with the CNAME of the challenge. Null if the lookup has failed. */
  readonly fingerprint: string | null;
  /** The CAA records as text, or null if they were not requested. */
  readonly caa: string | null;
  /** The addresses as text, if the CA connects to them and `acme.check_dns` is off. */
  readonly unverified: string | null;
  /** True if all addresses belong to this host's interfaces. */
  readonly isLocal: boolean;
}

export interface DnsTask {
  readonly kind: "check-dns";
  readonly hostname: string;
  /**
   * `check` needs a problem as its result, `watch` the records, and `check-and-read` both. `inspect` needs
   * the problem of a hostname that is not due for an order.
   */
  readonly purpose: "check" | "check-and-read" | "watch" | "inspect";
  readonly needsCaa: boolean;
  readonly hasCertificate?: boolean;
}

/** Work for the driver. It reports the result of each of the first five kinds exactly once. */
export type Task =
  | OrderTask
  | { readonly kind: "ask-edges"; readonly hostname: string; readonly edges: readonly string[] }
  | {
      readonly kind: "request-budget";
      readonly hostname: string;
      readonly app: string;
      readonly keeper: string;
    }
  | DnsTask
  | { readonly kind: "fetch-renewal-info"; readonly hostname: string }
  | { readonly kind: "set-status"; readonly hostname: string; readonly status: Status | null }
  | { readonly kind: "remove-certificate"; readonly hostname: string };
