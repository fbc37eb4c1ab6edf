/**
 * Validates the JSON documents of the API's objects. Validation reports all errors
 * together.
 *
 * A machine document always describes the complete machine. An unknown field is ignored with a
 * warning, so that a newer publisher works with an older replica. It is an error if it may be an access
 * rule, as any unknown field of an app may. An invalid value rejects the whole document, and nothing is written.
 */
import { z } from "zod";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { findAmbiguousUnits } from "#base/text/duration.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { failure, success, type Result } from "#base/result.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { isMarker } from "#model/settings/protected-settings.ts";
import { CONNECT_AS } from "#model/rows/source-address.ts";
import { TCP_MODES } from "#model/rows/tcp-claims.ts";
import type { DocumentByKind, ObjectKind } from "#replica/store/write/objects.ts";
import {
  checkSchema,
  ineffectiveFieldWarnings,
  missingTarget,
  toCheck,
  type CheckBody,
} from "./check-documents.ts";
import { documentWarnings } from "./document-warnings.ts";
import { HOSTNAME_OR_PORT_FORM, readHostnameOrPort } from "./hostname.ts";
import { storedServiceOf, targetProblems } from "./hostname-target.ts";
import { isOneMachine } from "./machine-address.ts";
import {
  isNamed,
  readServiceAddress,
  serverNameOf,
  hasOneSource,
  SERVICE_ADDRESS_FORM,
  type ServiceAddress,
} from "./service-address.ts";
import { isAccessRuleName, unknownFields } from "./unknown-fields.ts";
import { describeIssue, parse } from "./validation.ts";
import { printShort } from "#base/text/print-short.ts";
import { type UncheckedPatch, uncheckedSettings } from "./app-settings.ts";

/** A valid document, with warnings about ignored fields and suspicious values. */
export interface ReadDocument<Kind extends ObjectKind> {
  readonly document: DocumentByKind[Kind];
  readonly warnings: readonly string[];
}

interface ReadOptions {
  readonly isStrict?: boolean;
  readonly acceptsPrinted?: boolean;
}

/**
 * Validates the body of `PUT /v1/{kind}/{id}`. The error lists every invalid field. With
 * `isStrict`, all unknown fields are errors. With `acceptsPrinted`, the fields that `GET` adds are not unknown.
 */
export function readDocument<Kind extends ObjectKind>(
  kind: Kind,
  id: string,
  body: unknown,
  { isStrict = false, acceptsPrinted = !isStrict }: ReadOptions = {},
): Result<ReadDocument<Kind>, readonly string[]> {
  const storedId = readId(kind, id);
  if (storedId === null) {
    return failure([`id: found ${printShort(id)}; allowed: ${ID_FORMS[kind] ?? ID_FORM}`]);
  }
  const schema = SCHEMAS[kind];
  const parsed = (kind === "machines" ? machineParser() : schema).safeParse(body, {
    reportInput: true,
  });
  const unknown = unknownFields(schema, body).filter(({ path, isPrinted }) =>
    path === "id" ? (body as { id: unknown }).id !== id : !(isPrinted && acceptsPrinted),
  );
  // A misspelled field often explains why another is missing, so it is listed with the errors.
  const rejected = unknown.filter(
    ({ path, hint, isPrinted, isAccessRule }) =>
      isStrict ||
      isAccessRule ||
      (kind === "apps" && (!isPrinted || path === "id")) ||
      (!parsed.success && hint !== ""),
  );
  if (!parsed.success || rejected.length > 0) {
    return failure([
      ...rejected.map(({ path, hint }) =>
        path === "id" && kind === "apps"
          ? "id: differs from the ID in the URL; correct one of the two, or omit the field"
          : `${path}: unknown field${hint}`,
      ),
      ...(parsed.error?.issues.map(describeIssue) ?? []),
    ]);
  }
  const problems =
    kind === "hostnames"
      ? targetProblems(storedId, parsed.data as Body<"hostnames">)
      : lostRuleProblems(body as object);
  if (problems.length > 0) return failure(problems);
  const document = TO_DOCUMENT[kind](storedId, parsed.data as never) as DocumentByKind[Kind];
  const warnings = [
    ...unknown.map(({ path, hint }) => `${path}: unknown field, ignored${hint}`),
    ...documentWarnings(kind, document),
  ];
  if (kind === "apps" && Object.hasOwn(body as object, "suspended"))
    warnings.push('suspended: ignored; only "patina apps suspend" and "resume" change it');
  if ("checks" in parsed.data && parsed.data.checks.length > 0) {
    const { checks } = body as { readonly checks: unknown };
    const ambiguous = findAmbiguousUnits({ checks }, (key) => CHECK_DURATIONS.has(key));
    warnings.push(
      ...ineffectiveFieldWarnings(parsed.data.checks),
      ...ambiguous.map(({ keys, warning }) => `${keys.join(".")}: ${warning}`),
    );
  }
  return success({ document, warnings });
}

/** Rejects `settings: null`, which YAML produces if all of an app's settings are commented out. */
export function nullSettingsProblems(kind: ObjectKind, body: unknown): string[] {
  return kind === "apps" && isObject(body) && body["settings"] === null
    ? ["settings: the key has no value; add the settings, or write {} to remove all of them"]
    : [];
}

/** Validates the form of the body of `PATCH /v1/apps/{id}`. Pass the result to `checkPatch`. */
export function readPatch(body: unknown): Result<UncheckedPatch, readonly string[]> {
  if (!isObject(body) || !isObject(body["set"])) return parse(PATCH, body);
  // For one key of a setting, null could also mean that a header is removed from messages.
  const { removed = [], others = [] } = Object.groupBy(
    Object.entries(body["set"]),
    ([name, value]) => (value === null && !name.includes(".") ? "removed" : "others"),
  );
  const read = parse(PATCH, { ...body, set: Object.fromEntries(others) });
  if (!read.ok) return read;
  return success({ ...read.value, unset: [...read.value.unset, ...removed.map(([name]) => name)] });
}

const CHECK_DURATIONS: ReadonlySet<string> = new Set(["interval", "timeout", "grace_period"]);
/** Maximum `soft_limit` and `hard_limit`, far above the concurrent requests of any one machine. */
const LIMIT_MAX = 1_000_000_000;
const text = z.string().max(1024, "at most 1024 characters");
/** An edge without access rules would serve a protected app from a machine in a marker's region. */
const region = text
  .trim()
  .refine((name) => !isMarker(name.toLowerCase()), 'a name that does not start with "needs:"')
  .default("");
const ID_FORM = "1 to 128 letters, digits, . _ : -";
const ID_FORMS: { readonly [Kind in ObjectKind]?: string } = { hostnames: HOSTNAME_OR_PORT_FORM };
const id = z.string().regex(OBJECT_ID, ID_FORM);
/** A case-insensitive keyword. */
const word = z.string().trim().toLowerCase();
const limit = z
  .unknown()
  .refine(isIntegerUpTo(LIMIT_MAX), `a whole number from 0 to ${LIMIT_MAX}`)
  .transform(Number)
  .meta({ type: "integer", minimum: 0, maximum: LIMIT_MAX });
const degrees = (bound: number): z.ZodType<number | null> =>
  z
    .unknown()
    .refine(isNumberUpTo(bound), `null, or degrees from -${bound} to ${bound}`)
    .transform((value) => (value === null ? null : Number(value)))
    .meta({ type: ["number", "null"], minimum: -bound, maximum: bound })
    .default(null);
const serviceSchema = z
  .object({
    name: id,
    address: z.string().transform((written, context) => {
      const read = readServiceAddress(written);
      if (read !== null && (isNamed(read.address) || isOneMachine(read.address))) return read;
      const message =
        read === null
          ? SERVICE_ADDRESS_FORM
          : "an address that edges can reach, not 0.0.0.0, [::], multicast or link-local";
      context.addIssue({ code: "custom", message, input: written });
      return z.NEVER;
    }),
    protocol: word.regex(/^[a-z0-9]{1,16}(?:-unverified)?$/, "a protocol, such as http").optional(),
    connect_as: z
      .enum(CONNECT_AS)
      .optional()
      .describe(
        "The source address on loopback: 127.0.0.1 for `local`, and 127.64.0.1 for `remote`.",
      ),
    soft_limit: limit.default(0),
    hard_limit: limit.default(0),
  })
  .superRefine(({ address: { address }, connect_as: input }, context) => {
    if (input !== "remote" || !hasOneSource(address)) return;
    const message =
      "local, because ::1 and Unix sockets have no other source address; use 127.0.0.1";
    context.addIssue({ code: "custom", path: ["connect_as"], message, input });
  })
  .superRefine(({ address: { scheme }, protocol = "" }, context) => {
    const isTls = HTTP_PROTOCOLS.get(protocol)?.isTls;
    if (scheme === null || isTls === undefined || isTls === (scheme === "https")) return;
    const message = `${isTls ? "http or h2c" : "https or h2"}, because the address is an ${scheme} URL`;
    context.addIssue({ code: "custom", path: ["protocol"], message, input: protocol });
  });

export const SCHEMAS = {
  nodes: z.object({
    actor: z.uuid().default("00000000-0000-0000-0000-000000000000"),
    region,
    kind: word.pipe(z.enum(["worker", "edge"])).default("worker"),
    latitude: degrees(90),
    longitude: degrees(180),
    address: text.default(""),
  }),
  apps: z.object({
    name: text.default(""),
    default_service: id.nullable().default(null),
    settings: z.record(z.string(), z.unknown()).pipe(uncheckedSettings).nullable().default(null),
  }),
  hostnames: z.object({
    app: id,
    service: id.nullable().default(null),
    tls: z.enum(["auto", "internal", "off"]).nullish(),
    tcp: z.enum(TCP_MODES).nullish(),
  }),
  machines: z
    .object({
      app: id,
      region,
      state: word.regex(/^[a-z_]{1,32}$/, "a state, such as started or stopped"),
      version: z
        .string()
        .regex(/^[\w.:+@-]{1,128}$/, "1 to 128 letters, digits, . _ : + @ -")
        .nullish(),
      services: z
        .array(serviceSchema)
        .max(100, "at most 100 services")
        .refine(hasUnique("name"), "services with different names")
        .default([]),
      checks: z
        .array(checkSchema(id))
        .max(1000, "at most 1000 checks")
        .refine(hasUnique("service", "name"), "checks with different names")
        .default([]),
    })
    .superRefine(rejectMissingTargets),
} as const;

/**
 * Machines change far more often than other objects, so Zod generates a faster parser for them. That takes
 * longer than a command needs for a few sites, so it happens only after several machines.
 */
function machineParser(): typeof SCHEMAS.machines {
  parsedMachines += 1;
  if (parsedMachines <= UNCOMPILED_MAX) return SCHEMAS.machines;
  return (compiledMachines ??= z.compile(SCHEMAS.machines));
}

let parsedMachines = 0;
let compiledMachines: typeof SCHEMAS.machines | undefined;
const UNCOMPILED_MAX = 20;

/**
 * Unlike documents, patches reject unknown fields. Otherwise a partly ignored patch would appear to
 * have succeeded.
 */
export const PATCH = z.strictObject(
  {
    set: z
      .record(
        z.string(),
        z
          .unknown()
          .refine(
            (value): boolean => value !== null,
            'a value other than null; use "unset" to remove a setting',
          ),
      )
      .pipe(uncheckedSettings)
      .default("{}"),
    unset: z.array(text).max(100, "at most 100 names").default([]),
  },
  'an object with "set" and "unset"',
);

type Body<Kind extends ObjectKind> = z.infer<(typeof SCHEMAS)[Kind]>;

const TO_DOCUMENT: {
  readonly [Kind in ObjectKind]: (id: string, body: Body<Kind>) => DocumentByKind[Kind];
} = {
  nodes: (one, body) => ({
    id: one,
    actorId: body.actor,
    region: body.region,
    kind: body.kind,
    latitude: body.latitude,
    longitude: body.longitude,
    address: body.address,
  }),
  apps: (one, body) => ({
    id: one,
    name: body.name,
    defaultService: body.default_service,
    settings: body.settings,
  }),
  hostnames: (one, body) => ({
    id: one,
    appId: body.app,
    service: storedServiceOf(one, body),
    ...(body.tls ? { tls: body.tls } : {}),
  }),
  machines: (one, body) => ({
    id: one,
    appId: body.app,
    region: body.region,
    state: body.state,
    services: body.services.map((service) => ({
      name: service.name,
      address: service.address.address,
      protocol: service.protocol ?? service.address.scheme ?? "http",
      softLimit: service.soft_limit,
      hardLimit: service.hard_limit,
      ...serverNameOf(service.address, service.protocol),
      ...(service.connect_as && { connectAs: service.connect_as }),
    })),
    checks: body.checks.map(toCheck),
    ...(body.version ? { version: body.version } : {}),
  }),
};

/** Returns the ID in its stored form, or null if it is invalid. */
function readId(kind: ObjectKind, written: string): string | null {
  if (kind === "hostnames") return readHostnameOrPort(written);
  return OBJECT_ID.test(written) ? written : null;
}

/** `GET` omits an access rule that it cannot read, so publishing its response unchanged would open the app. */
function lostRuleProblems({
  settings,
  unreadable_settings: names,
}: {
  settings?: unknown;
  unreadable_settings?: unknown;
}): string[] {
  if (!Array.isArray(names)) return [];
  const lost = names.filter(
    (name) =>
      typeof name === "string" &&
      isAccessRuleName(name) &&
      !(isObject(settings) && name in settings),
  );
  return lost.map(
    (name) =>
      `settings.${name}: the stored rule is unreadable, and would be removed; set it, or omit unreadable_settings`,
  );
}

function rejectMissingTargets(
  machine: {
    readonly services: { readonly name: string; readonly address: ServiceAddress }[];
    readonly checks: CheckBody[];
  },
  context: z.RefinementCtx,
): void {
  if (machine.checks.length === 0) return;
  const services = machine.services.map(({ name, address }) => ({ name, ...address }));
  for (const [at, check] of machine.checks.entries()) {
    const message = missingTarget(check, services);
    if (message === null) continue;
    const path = ["checks", at, "service"];
    context.addIssue({ code: "custom", path, message, input: check.service });
  }
}

/** Returns a predicate for integers from 0 to `max`, given as `bigint` or as `number`. */
function isIntegerUpTo(max: number): (value: unknown) => boolean {
  return (value) => {
    const isInteger = typeof value === "bigint" || Number.isSafeInteger(value);
    return isInteger && Number(value) >= 0 && Number(value) <= max;
  };
}

function isNumberUpTo(bound: number): (value: unknown) => boolean {
  return (value) => {
    if (value === null) return true;
    const isNumber = typeof value === "bigint" || typeof value === "number";
    return isNumber && Math.abs(Number(value)) <= bound;
  };
}

function hasUnique<Key extends string>(...keys: Key[]) {
  return (items: readonly Readonly<Record<Key, string>>[]): boolean =>
    items.length < 2 ||
    new Set(items.map((item) => keys.map((key) => item[key]).join("/"))).size === items.length;
}
