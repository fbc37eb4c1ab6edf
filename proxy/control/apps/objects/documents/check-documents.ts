/**
 * Validates the health checks in a machine document. A check either has a status
 * reported by the platform, or a `type`, in which case the agent on the machine's host runs it.
 *
 * A check targets one of the machine's services or a port on the machine's address. It cannot
 * specify a host, so a client that may publish machines cannot make agents probe other hosts.
 */
import { z } from "zod";
import { splitHostPort } from "#base/net/host-port.ts";
import { CHECK_TYPES, type CheckDefinition } from "#replica/store/write/check-definition.ts";
import type { CheckDocument, ServiceDocument } from "#replica/store/write/objects.ts";
import { printDuration, readDuration } from "#base/text/duration.ts";
import { socketPathOf } from "#model/rows/service-via.ts";

const STATUSES = ["passing", "warning", "critical"] as const;
const HEADERS_MAX = 20;
/** One day. A longer duration is assumed to be a mistake. */
const DURATION_MAX_MS = 86_400_000;
const DURATION_FORM = `as in "10s", "500ms" or "1m30s"`;
const word = z.string().trim().toLowerCase();
const whole = (min: number, max: number) =>
  z
    .unknown()
    .refine((value) => {
      const isNumber = typeof value === "bigint" || Number.isSafeInteger(value);
      return isNumber && Number(value) >= min && Number(value) <= max;
    }, `a whole number from ${min} to ${max}`)
    .transform(Number)
    .meta({ type: "integer", minimum: min, maximum: max });
const duration = (minMs: number) =>
  z
    .unknown()
    .refine(
      (value) => {
        const ms = readDuration(value);
        return ms !== null && ms >= minMs && ms <= DURATION_MAX_MS;
      },
      `${printDuration(minMs)} to ${printDuration(DURATION_MAX_MS)}, ${DURATION_FORM}`,
    )
    .transform((value) => readDuration(value) ?? minMs)
    .meta({ type: "string", description: `A duration, ${DURATION_FORM}.` });

/** Fields of a check that the agent runs. All are optional. */
const definitionFields = {
  type: word.pipe(z.enum(CHECK_TYPES)).optional(),
  port: whole(1, 65_535).optional(),
  tls: z.boolean().optional(),
  method: z
    .string()
    .toUpperCase()
    .pipe(z.enum(["GET", "HEAD"]))
    .optional(),
  path: z
    .string()
    .max(1024, "at most 1024 characters")
    .regex(/^\/[\x21-\x7e]*$/, "a path that begins with /, without spaces")
    .optional(),
  headers: z
    .record(
      z.string().regex(/^[\w!#$%&'*+.^`|~-]{1,128}$/, "a header's name"),
      z.string().regex(/^[\t\x20-\x7e]{0,1024}$/, "a header's value, of at most 1024 characters"),
    )
    .refine((headers) => Object.keys(headers).length <= HEADERS_MAX, `at most ${HEADERS_MAX}`)
    .optional(),
  grpc_service: z
    .string()
    .regex(/^[\x21-\x7e]{0,127}$/, "a name of at most 127 ASCII characters")
    .optional(),
  interval: duration(100).optional(),
  timeout: duration(10).optional(),
  grace_period: duration(0).optional(),
  success_threshold: whole(1, 100).optional(),
  failure_threshold: whole(1, 100).optional(),
};

/** Returns the schema for one check. `id` is the schema for check and service names. */
export function checkSchema(id: z.ZodType<string>) {
  return z
    .object({
      service: z.union([id, z.literal("")]).default(""),
      name: id,
      status: word.pipe(z.enum(STATUSES)).optional(),
      ...definitionFields,
    })
    .superRefine(({ type, status }, context) => {
      if (type !== undefined || status !== undefined) return;
      const allowed = STATUSES.map((one) => JSON.stringify(one)).join(", ");
      const message = `${allowed}; or "type", for the agent to run the check`;
      context.addIssue({ code: "custom", path: ["status"], message, input: undefined });
    });
}

export type CheckBody = z.infer<ReturnType<typeof checkSchema>>;

/** Converts a validated check to its stored form and fills in the defaults. */
export function toCheck(body: CheckBody): CheckDocument {
  const { service, name, type } = body;
  const status = body.status ?? "critical";
  if (type === undefined) return { service, name, status };
  const definition: CheckDefinition = {
    type,
    port: body.port ?? null,
    tls: body.tls ?? null,
    method: body.method ?? "GET",
    path: body.path ?? "/",
    headers: body.headers ?? {},
    grpcService: body.grpc_service ?? "",
    intervalMs: body.interval ?? 10_000,
    timeoutMs: body.timeout ?? 2_000,
    graceMs: body.grace_period ?? 0,
    successes: body.success_threshold ?? 1,
    failures: body.failure_threshold ?? 3,
  };
  return { service, name, status, definition };
}

/**
 * Checks that a check has a target to probe. Returns null if it does, or otherwise a description of
 * the allowed values for the error message.
 */
export function missingTarget(
  { service, type, port }: CheckBody,
  services: readonly Pick<ServiceDocument, "name" | "address">[],
): string | null {
  if (type === undefined) return null;
  const names = services.map(({ name }) => name).join(", ") || "none";
  const probed = services.filter(({ name }) => service === "" || name === service);
  if (port !== undefined && probed.some(({ address }) => socketPathOf(address) !== null))
    return 'a service with an IP address, because a Unix socket has no "port"';
  if (service !== "") {
    const isThere = services.some(({ name }) => name === service);
    return isThere ? null : `a service of the machine, which has ${names}`;
  }
  if (port === undefined)
    return `a service of the machine, which has ${names}; or set "port" on the check`;
  const hosts = new Set(services.map(({ address }) => splitHostPort(address).host));
  if (hosts.size === 1) return null;
  return `a service of the machine, to select one of its ${hosts.size} addresses`;
}

/** Returns a warning for each field that is set but has no effect for the check's type. */
export function ineffectiveFieldWarnings(checks: readonly CheckBody[]): string[] {
  return checks.flatMap((check, at) =>
    Object.keys(definitionFields)
      .filter((key) => check[key as keyof CheckBody] !== undefined)
      .filter((key) => !appliesToType(key, check.type))
      .map((key) => {
        const reason = check.type === undefined ? 'without "type"' : `with "type": "${check.type}"`;
        return `checks.${at}.${key}: has no effect ${reason}`;
      }),
  );
}

function appliesToType(key: string, type: CheckBody["type"]): boolean {
  if (type === undefined) return false;
  if (key === "grpc_service") return type === "grpc";
  if (key === "tls") return type !== "tcp";
  return type === "http" || !["method", "path", "headers"].includes(key);
}
