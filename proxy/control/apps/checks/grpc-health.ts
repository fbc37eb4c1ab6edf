/**
 * Encodes a call of `grpc.health.v1.Health/Check`, and evaluates its response.
 *
 *     message    [compressed 0: 1 | length: 4 | protobuf]
 *     request    field 1, string: the service; omitted for the server as a whole
 *     response   field 1, varint: 1 = SERVING
 *
 * Source: the GRPC Health Checking Protocol, and gRPC over HTTP/2.
 */
import type { CheckRequest, CheckResponse } from "./check-exchange.ts";

/**
 * Builds the request. `service` must be at most 127 bytes, so that its length fits into one byte.
 */
export function grpcRequestOf(service: string): CheckRequest {
  const name = Buffer.from(service);
  const message =
    name.length === 0 ? name : Buffer.concat([Buffer.from([0x0a, name.length]), name]);
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32BE(message.length, 1);
  return {
    method: "POST",
    path: "/grpc.health.v1.Health/Check",
    headers: new Map([
      ["content-type", "application/grpc"],
      ["te", "trailers"],
    ]),
    body: Buffer.concat([prefix, message]),
  };
}

/** Returns the reason why the response does not report SERVING, or null if it does. */
export function grpcFailureOf(response: CheckResponse): string | null {
  const { status, fields, body, truncation } = response;
  if (status !== 200) return `HTTP status ${status}`;
  if (truncation !== null) return truncation;
  const code = valueOf(fields, "grpc-status") ?? "missing";
  if (code !== "0") return `gRPC status ${code} ${valueOf(fields, "grpc-message") ?? ""}`.trimEnd();
  const message = body.subarray(PREFIX_BYTES);
  const serving = message[0] === 0x08 ? (message[1] ?? 0) : 0;
  return serving === 1 ? null : (SERVING_STATUSES[serving] ?? `serving status ${serving}`);
}

/** Returns the value of a header or trailer. A trailer overrides a header of the same name. */
function valueOf(fields: string, name: string): string | undefined {
  const line = fields.split("\r\n").findLast((one) => one.toLowerCase().startsWith(`${name}:`));
  return line?.slice(name.length + 1).trim();
}

const SERVING_STATUSES = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const PREFIX_BYTES = 5;
