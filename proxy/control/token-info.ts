/** The permissions of an API token, which the routes of every service receive with a request. */

/** The permissions of an app token. */
export interface AppGrant {
  readonly scope: "app";
  readonly app: string;
  /** Hostnames and port claims that the token may publish. `*.name` also grants every name below `name`. */
  readonly hostnames: readonly string[];
  /** Whether the token may also publish any exact, public hostname that is not reserved. */
  readonly custom_domains?: boolean | undefined;
  /** Networks in which the token may publish services. */
  readonly networks: readonly string[];
  /** The hosts on which a cluster token may publish services. Absent in a host's token. */
  readonly hosts?: readonly string[] | undefined;
  /** Ports and ranges that the token may use on loopback and on the host's own addresses. */
  readonly loopback_ports?: readonly string[] | undefined;
  /** The required beginning of the IDs of machines that the token creates. */
  readonly machine_prefix: string;
  /** The quotas. Each is unlimited if it is absent, as in the tokens of version 0.1. */
  readonly machines_max?: number | undefined;
  readonly hostnames_max?: number | undefined;
  readonly writes_per_minute?: number | undefined;
  readonly settings_bytes_max?: number | undefined;
  /** Returns whether the app had access rules when this host last saw its row. It is not stored. */
  readonly wasProtected?: () => boolean;
}

type Grant = AppGrant | { readonly scope: "admin" | "read" | "metrics" };

/** A token as the API lists it. Times are in Unix milliseconds. */
export type TokenInfo = Grant & {
  readonly name: string;
  readonly created_at: number;
  readonly expires_at: number | null;
  /** Set if every member of the cluster accepts the token. */
  readonly cluster?: true | undefined;
  /** The token that has created this one. Absent if that was a host's admin token. */
  readonly created_by?: string | undefined;
};

/** The beginning of a cluster token's secret. */
export const CLUSTER_SECRET_PREFIX = "patina_cluster_";

/** The length is tested too, because the random part of a host token's secret could start with `cluster_`. */
export function isClusterSecret(secret: string): boolean {
  return secret.startsWith(CLUSTER_SECRET_PREFIX) && secret.length > HOST_SECRET_LENGTH;
}

/** Distinguishes a token from an earlier one with the same name. */
export function keyOf({ name, created_at: createdAt }: TokenInfo): string {
  return `${name} ${createdAt}`;
}

export function nameOfKey(key: string): string {
  return key.split(" ", 1)[0] ?? "";
}

const HOST_SECRET_LENGTH = 50;
