/** A read-only client for the local Consul agent, used by the Consul source and `consul sync`. */
import { readFileSync } from "node:fs";
import { Agent, request } from "undici";
import { z } from "zod";
import { errorText, PatinaError } from "#base/errors.ts";
import type { ConsulConfig } from "../../../../replica/config.ts";
import type { ResponseFlags } from "./missing-rows.ts";

/** The response of `/v1/agent/services`. */
export const agentServices = z.record(
  z.string(),
  z.object({
    ID: z.string(),
    Service: z.string(),
    Kind: z.string().nullish(),
    Tags: z.array(z.string()).nullish(),
    Meta: z.record(z.string(), z.string()).nullish(),
    Port: z.int(),
    Address: z.string(),
  }),
);

/** The response of `/v1/agent/checks`. */
export const agentChecks = z.record(
  z.string(),
  z.object({
    CheckID: z.string(),
    Name: z.string(),
    Status: z.enum(["passing", "warning", "critical"]),
    Output: z.string(),
    ServiceID: z.string(),
    ServiceName: z.string(),
    Notes: z.string().nullish(),
  }),
);

/** Requests a path and converts the JSON response with `read`, which throws if it is invalid. */
export type ConsulReader = <Value>(
  path: string,
  read: (json: unknown) => Value,
) => Promise<ResponseFlags & { readonly value: Value }>;

/** The Consul agent returned an error status or an invalid response. */
export class ConsulResponseError extends Error {}

/** Throws `CERTIFICATE_UNREADABLE` if a configured TLS file cannot be read. */
export function createConsulReader({
  client: { address, tls },
  token,
}: ConsulConfig): ConsulReader {
  const dispatcher = tls && new Agent({ connect: readTls(tls) });
  const headers = token === undefined ? {} : { "x-consul-token": token };
  return async (path, read) => {
    const response = await request(`${tls ? "https" : "http"}://${address}${path}`, {
      headers,
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
      ...(dispatcher === undefined ? {} : { dispatcher }),
    });
    const text = await response.body.text();
    if (response.statusCode !== 200) throw new ConsulResponseError(`status ${response.statusCode}`);
    const isFiltered = response.headers["x-consul-results-filtered-by-acls"] === "true";
    const isDenied = response.headers["x-consul-default-acl-policy"] === "deny";
    try {
      const value = read(JSON.parse(text));
      return { value, isFiltered, isAnonymous: isDenied && token === undefined };
    } catch (error) {
      const reason = errorText(error).replaceAll(/\s+/g, " ").slice(0, REASON_CHARACTERS_MAX);
      throw new ConsulResponseError(`invalid response: ${reason}`, { cause: error });
    }
  };
}

function readTls(files: NonNullable<ConsulConfig["client"]["tls"]>): {
  ca: Buffer;
  cert: Buffer;
  key: Buffer;
} {
  const read = (key: "ca_file" | "cert_file" | "key_file"): Buffer => {
    try {
      return readFileSync(files[key]);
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
