/**
 * Field schemas shared by the config sections: addresses, ports, durations and paths. Each has an
 * error message that states the allowed values, so all errors in a file can be reported together.
 */
import { isIP } from "node:net";
import { z } from "zod";
import type {
  AppSettings,
  SettingReaders,
  SettingsSchema,
} from "#model/settings/settings-schema.ts";
import { didYouMean } from "#base/text/did-you-mean.ts";
import { HOST_PORT, PORT_MAX, splitHostPort } from "#base/net/host-port.ts";
import { SECRET, redactUrlAndPath, redactUrl } from "#base/text/secrets.ts";
import { canonicalAddress } from "./core/swim/address.ts";
import type { Address } from "./types.ts";

const showingByField = new WeakMap<z.ZodType, (text: string) => string>();

/** `192.0.2.1:8787`, `[::1]:8787` or `name:8787`. Port 0 lets the operating system choose. */
export const hostPort = z
  .string()
  .regex(HOST_PORT, "host:port, with an IPv6 host in brackets")
  .refine((text) => splitHostPort(text).port <= PORT_MAX, "a port up to 65535");

/**
 * An IP address and port that identifies a replica, in canonical form. Hostnames are rejected
 * because each peer could resolve them differently.
 */
export const ipPort = hostPort.transform((text, context): Address => {
  const address = canonicalAddress(text);
  if (address.ok) return address.value;
  context.addIssue({ code: "custom", message: "an IP address and port, not a name" });
  return z.NEVER;
});

/**
 * A replica to join through, as `host:port`. An optional `@server` suffix selects a DNS server
 * instead of the system resolver. The port defaults to Corrosion's.
 */
export const bootstrapEntry = z
  .string()
  .transform((text) => text.replace(/^(\[[^\]]*\]|[^:@]*)(?=@|$)/, `$1:${CORROSION_DEFAULT_PORT}`))
  .refine((text) => {
    const [target, server, ...more] = text.split("@");
    return hostPort.safeParse(target).success && isDnsServer(server) && more.length === 0;
  }, "host:port or host:port@server, where the server is an IP address with or without a port");

/** Returns whether the text is absent, or an IP address with or without a port. */
export function isDnsServer(text: string | undefined): boolean {
  if (text === undefined || isIP(text) !== 0) return true;
  return hostPort.safeParse(text).success && isIP(splitHostPort(text).host) !== 0;
}

/** A pattern for request hosts: `name`, `*.name` for its subdomains, or `*` for any host. */
export const hostPattern = z
  .string()
  .refine(
    (text) => text === "*" || isHost(text.replace(/^\*\./, "")),
    "a hostname or IP address (IPv6 in brackets) without scheme or port, *.name, or * for any",
  );

function isHost(text: string): boolean {
  const isAlone = /^(?:[^\s:/?#@\\*[\]]+|\[[\da-f:.]+\])$/i.test(text);
  return isAlone && URL.canParse(`http://${text}`);
}

/**
 * A duration in whole milliseconds, from 1 ms to one day. Very long timers would overflow and fire
 * immediately.
 */
export const milliseconds = z
  .int("whole milliseconds")
  .min(1, "at least 1 ms")
  .max(86_400_000, "at most 86400000 ms (one day)");

/** A non-negative integer. */
export const wholeNumber = z.int("a whole number").min(0, "0 or more");

/** An identifier that is stored in rows, such as a node name or a region code. */
export const name = z
  .string()
  .regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/, "1 to 63 letters, digits, dots, dashes, underscores");

/** An identifier like `name`, or an empty string if unset. */
export const nameOrNothing = z
  .string()
  .regex(
    /^(?:[A-Za-z0-9][A-Za-z0-9._-]{0,62})?$/,
    "an empty string, or 1 to 63 letters, digits, dots, dashes, underscores",
  );

/**
 * A file or directory path. The config loader recognizes this exact schema object and resolves a
 * relative path against the config file's directory.
 */
export const path = z.string().min(1, "a path");

/** A path, or `stdout` for standard output. */
export const pathOrStdout = z.string().min(1, "a path, or stdout");

/** A path, or the URL of an object store. */
export const pathOrUrl = withRedactor(z.string().min(1, "a path"), (text) =>
  text.includes("://") ? redactUrl(text) : text,
);

/**
 * Declares a required key with a description. It wraps `field` because `describe` would clone it,
 * and paths and secrets are recognized by the identity of their schema.
 */
export function required<Field extends z.ZodType>(
  field: Field,
  description: string,
): z.ZodPrefault<Field> {
  return field.prefault(undefined as z.input<Field>).describe(description);
}

/**
 * A token, password or key, redacted on display. `what` names it in the error for an empty value.
 */
export function secret(what: string): z.ZodString {
  return withRedactor(z.string().min(1, what), () => SECRET);
}

/** An HTTP or HTTPS URL. Its credentials and query are redacted on display. */
export const webUrl = withRedactor(anyWebUrl(), redactUrl);

/** Like `webUrl`, but also redacts the path, which many webhook receivers use as a credential. */
export const webhookUrl = withRedactor(anyWebUrl(), redactUrlAndPath);

/**
 * Returns the function that redacts a field's value for display, or null if the value is shown
 * unchanged. Schemas such as `secret` register these functions.
 */
export function redactorOf(schema: unknown): ((text: string) => string) | null {
  return showingByField.get(schema as z.ZodType) ?? null;
}

function anyWebUrl(): z.ZodURL {
  return z.url({ protocol: /^https?$/, error: "an http or https URL" });
}

/** Registers a redaction function for this exact schema. Derived schemas do not inherit it. */
function withRedactor<Field extends z.ZodType>(
  field: Field,
  show: (text: string) => string,
): Field {
  showingByField.set(field, show);
  return field;
}

/** Corrosion's default gossip port. */
const CORROSION_DEFAULT_PORT = 4001;

/** A mistake in valid settings. Its message is a complete description, and not a list of the allowed values. */
interface Mistake {
  readonly keys: readonly (string | number)[];
  readonly message: string;
}

/** An app's settings. Unknown names are rejected, so that a typo cannot silently drop a setting. */
export function appSettings<Readers extends SettingReaders>(
  schema: SettingsSchema<Readers>,
  findMistakes?: (written: AppSettings, valid: AppSettings) => readonly Mistake[],
) {
  return z.record(z.string(), z.unknown()).transform((written, context) => {
    const { settings, problems } = schema.read(written);
    for (const { name, allowed: message, path = [], found = written[name] } of problems) {
      context.addIssue({
        code: "custom",
        path: name === "" ? [] : [name, ...path],
        // An unknown name can be a misspelling of a setting that holds a secret.
        input:
          name !== "" &&
          schema.nameOf(name) === null &&
          !["number", "boolean"].includes(typeof found)
            ? SECRET
            : found,
        message: schema.nameOf(name) === null ? message + didYouMean(name, schema.names) : message,
      });
    }
    for (const { keys, message } of findMistakes?.(written, settings) ?? [])
      context.addIssue({ code: "custom", path: [...keys], message, params: { isComplete: true } });
    return settings;
  });
}

/** A domain, which stands for itself and all names below it. */
export const domain = z
  .string()
  .regex(
    /^(?:[a-z\d_][a-z\d_-]{0,62}\.)*[a-z][a-z\d-]{0,62}$/,
    "a domain in lower case, without a wildcard or a final dot, such as example.com",
  );
