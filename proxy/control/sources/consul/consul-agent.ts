/** A read-only client for the local Consul agent, used by the Consul source and `consul sync`. */
import { readStrictPem } from "#base/net/pem.ts";
import { Agent, request } from "undici";
import { z } from "zod";
import { errorText, PatinaError } from "#base/errors.ts";
import type { ConsulConfig } from "#replica/config.ts";
import type { ResponseFlags } from "./deletion-policy.ts";

/** An empty field can be missing or null, such as the address of a service on a Unix socket. */
const text = z
  .string()
  .nullish()
  .transform((value) => value ?? "");

/** The response of `/v1/agent/services`. */
export const agentServices = z.record(
  z.string(),
  z.object({
    ID: z.string(),
    Service: z.string(),
    Kind: z.string().nullish(),
    Tags: z.array(z.string()).nullish(),
    Meta: z.record(z.string(), z.string()).nullish(),
    Port: z.int().default(0),
    Address: text,
  }),
);

const check = z.object({
  CheckID: z.string(),
  Name: text,
  // One check with another status must neither pass nor make all services unreadable.
  Status: z
    .string()
    .transform((one) => (one === "passing" || one === "warning" ? one : "critical")),
  Output: text,
  /** Empty for a check of the node, such as node maintenance. */
  ServiceID: text,
  ServiceName: text,
  Notes: z.string().nullish(),
});

export type Check = z.infer<typeof check>;

/** The response of `/v1/agent/checks`. */
export const agentChecks = z.record(z.string(), check);

/** The response of `/v1/agent/health/service/id/{id}`, which includes the node's checks. */
export const serviceHealth = z.object({ Checks: z.array(check).nullable() });

/**
 * Requests a path and converts the JSON response with `read`, which throws if it is invalid.
 * `statuses` lists the expected HTTP statuses, and defaults to 200. If the response equals the last one for the
 * same `read`, the same value is returned without parsing.
 */
export type ConsulReader = <Value>(
  path: string,
  read: (json: unknown) => Value,
  statuses?: readonly number[],
) => Promise<ResponseFlags & { readonly value: Value }>;

/** The Consul agent returned an error status or an invalid response. */
export class ConsulResponseError extends Error {}

/** The Consul agent returned an unexpected status. */
export class ConsulStatusError extends ConsulResponseError {}

/** The Consul agent's ACLs rejected a request with status 403. */
export class ConsulDeniedError extends ConsulStatusError {}

export const TOKEN_HINT = "set consul.token to a valid token with service:read and node:read";

/** Throws `CERTIFICATE_UNREADABLE` if a configured TLS file cannot be read. */
export function createConsulReader({
  client: { address, tls },
  token,
}: ConsulConfig): ConsulReader {
  const dispatcher = tls && new Agent({ connect: readTls(tls) });
  const headers = token === undefined ? {} : { "x-consul-token": token };
  const lastByRead = new WeakMap<object, { readonly body: Buffer; readonly value: unknown }>();
  return async (path, read, statuses = [200]) => {
    const response = await request(`${tls ? "https" : "http"}://${address}${path}`, {
      headers,
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
      ...(dispatcher === undefined ? {} : { dispatcher }),
    });
    const body = Buffer.from(await response.body.arrayBuffer());
    if (response.statusCode === 403) throw new ConsulDeniedError(`status 403; ${TOKEN_HINT}`);
    if (!statuses.includes(response.statusCode))
      throw new ConsulStatusError(`status ${response.statusCode}`);
    const isFiltered = response.headers["x-consul-results-filtered-by-acls"] === "true";
    const isDenied = response.headers["x-consul-default-acl-policy"] === "deny";
    try {
      const last = lastByRead.get(read);
      const value = last?.body.equals(body)
        ? (last.value as ReturnType<typeof read>)
        : read(JSON.parse(body.toString()));
      lastByRead.set(read, { body, value });
      return { value, isFiltered, isAnonymous: isDenied && token === undefined };
    } catch (error) {
      const reason = errorText(error).replaceAll(/\s+/g, " ").slice(0, REASON_CHARACTERS_MAX);
      throw new ConsulResponseError(`invalid response: ${reason}`, { cause: error });
    }
  };
}

function readTls(
  files: NonNullable<ConsulConfig["client"]["tls"]>,
): Record<"ca" | "cert" | "key", Buffer | undefined> {
  const read = (key: "ca_file" | "cert_file" | "key_file"): Buffer | undefined => {
    const path = files[key];
    try {
      return path === undefined ? undefined : Buffer.from(readStrictPem(path));
    } catch (error) {
      throw new PatinaError(
        "CERTIFICATE_UNREADABLE",
        `consul.client.tls.${key}: ${errorText(error)}`,
      );
    }
  };
  return { ca: read("ca_file"), cert: read("cert_file"), key: read("key_file") };
}

/** Timeout of a request to the Consul agent. Same value as in Corrosion. */
const REQUEST_TIMEOUT_MS = 5_000;
const REASON_CHARACTERS_MAX = 300;
