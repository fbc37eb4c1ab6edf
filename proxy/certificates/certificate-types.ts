/** Stored certificates as the API reports them, and the interface through which its routes act. */

/** A stored certificate as the API shows it. Times are in Unix milliseconds. */
export interface CertificateView {
  readonly source: "uploaded" | "acme";
  readonly validity: "valid" | "expiring" | "expired" | "damaged";
  readonly not_before: number;
  readonly not_after: number;
  readonly names: readonly string[];
  readonly issuer: string;
  readonly serial: string;
  /** ID of the edge key that the private key is encrypted to. */
  readonly edge_key: string;
}

export interface HostnameView {
  readonly hostname: string;
  readonly certificates: readonly CertificateView[];
  /** The progress of ACME, or null if it does not manage the hostname. */
  readonly status: {
    readonly state: string;
    readonly reason: string;
    readonly since: number;
  } | null;
  readonly renewal_requested_at: number | null;
}

export interface Upload {
  readonly files: readonly { readonly name: string; readonly base64: string }[];
  readonly password: string | undefined;
}

export interface CertificateBackend {
  list(page: { readonly after: string; readonly limit: number }): Promise<readonly HostnameView[]>;
  get(hostname: string): Promise<HostnameView>;
  put(hostname: string, upload: Upload): Promise<object>;
  /** Returns false if there was no such certificate. */
  remove(hostname: string, source: CertificateView["source"]): Promise<boolean>;
  renew(hostname: string): Promise<unknown>;
  reseal(page: { readonly after: string; readonly discards: boolean }): Promise<object>;
}
