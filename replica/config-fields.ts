/**
 * Field types that config sections share: addresses, ports, durations, paths, each with a message
 * that says what is allowed, so that every error of a config file can be told in one go.
 */
import { isIP } from "node:net";
import { z } from "zod";
import { readSettings } from "#base/app-settings.ts";
import { splitHostPort } from "#base/host-port.ts";
import { SECRET, shownOrigin, shownUrl } from "#base/secrets.ts";
import { canonicalAddress } from "./core/swim/address.ts";
import type { Address } from "./types.ts";

const showingByField = new WeakMap<z.ZodType, (text: string) => string>();

const HOST_PORT = /^(?:\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):\d{1,5}$/;

/** `192.0.2.1:8787`, `[::1]:8787` or `name:8787`; the port may be 0 where the system shall choose. */
export const hostPort = z
  .string()
  .regex(HOST_PORT, "host:port, with an IPv6 host in brackets")
  .refine((text) => Number(text.slice(text.lastIndexOf(":") + 1)) <= 65_535, "a port up to 65535");

/**
 * An IP address and port as replicas are known by, in canonical text; a name would say something
 * else to each who resolves it.
 */
export const ipPort = hostPort.transform((text, context): Address => {
  const address = canonicalAddress(text);
  if (address.ok) return address.value;
  context.addIssue({ code: "custom", message: "an IP address and port, not a name" });
  return z.NEVER;
});

/**
 * A replica to join through: `host:port`, and behind an `@` the DNS server that knows the name, when
 * it is not the system's. Without a port it is Corrosion's default one.
 */
export const bootstrapEntry = z
  .string()
  .transform((text) => text.replace(/^(\[[^\]]*\]|[^:@]*)(?=@|$)/, `$1:${PORT_OF_CORROSION}`))
  .refine((text) => {
    const [target, server, ...more] = text.split("@");
    return hostPort.safeParse(target).success && isDnsServer(server) && more.length === 0;
  }, "host:port or host:port@server, where the server is an IP address with or without a port");

function isDnsServer(text: string | undefined): boolean {
  if (text === undefined || isIP(text) !== 0) return true;
  return hostPort.safeParse(text).success && isIP(splitHostPort(text).host) !== 0;
}

/** A host that requests may name: `name`, `*.name` for all below it, or `*` for any. */
export const hostPattern = z
  .string()
  .refine(
    (text) => text === "*" || isHost(text.replace(/^\*\./, "")),
    "a host's name or IP address (IPv6 in brackets) without scheme and port, *.name, or * for any",
  );

function isHost(text: string): boolean {
  const isAlone = /^(?:[^\s:/?#@\\*[\]]+|\[[\da-f:.]+\])$/i.test(text);
  return isAlone && URL.canParse(`http://${text}`);
}

/** Whole milliseconds from 1 to a day: longer timers would fire at once. */
export const milliseconds = z
  .int("whole milliseconds")
  .min(1, "at least 1 ms")
  .max(86_400_000, "at most 86400000 ms, a day");

/** A whole number from 0. */
export const wholeNumber = z.int("a whole number").min(0, "0 or more");

/** A name of a node, region or the like, as it stands in rows. */
export const name = z
  .string()
  .regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/, "1 to 63 letters, digits, dots, dashes, underscores");

/** A name, or an empty text where there is none. */
export const nameOrNothing = z
  .string()
  .regex(
    /^(?:[A-Za-z0-9][A-Za-z0-9._-]{0,62})?$/,
    "nothing, or 1 to 63 letters, digits, dots, dashes, underscores",
  );

/**
 * A file or folder; relative ones count from the config file's folder. Each key of this very type is made
 * absolute when the file is read.
 */
export const path = z.string().min(1, "a path");

/** A path, or the URL of a store. */
export const pathOrUrl = shown(z.string().min(1, "a path"), (text) =>
  text.includes("://") ? shownUrl(text) : text,
);

/**
 * A key that has to be there, with its description. The field inside stays the very one: by that a path
 * and a secret are known, and `describe` alone would make another of it.
 */
export function required<Field extends z.ZodType>(
  field: Field,
  description: string,
): z.ZodPrefault<Field> {
  return field.prefault(undefined as z.input<Field>).describe(description);
}

/** A token, a password or a key; `what` names it in the message for an empty one. */
export function secret(what: string): z.ZodString {
  return shown(z.string().min(1, what), () => SECRET);
}

/** A URL over HTTP, which may have a user, a password and a query. */
export const webUrl = shown(anyWebUrl(), shownUrl);

/** The same where the path is a secret, too: many receivers of webhooks know their sender by it alone. */
export const webhookUrl = shown(anyWebUrl(), shownOrigin);

/**
 * How a field's text is shown to people, wherever the config is; null = as it is. `secret` and the like
 * declare it.
 */
export function showingOf(schema: unknown): ((text: string) => string) | null {
  return showingByField.get(schema as z.ZodType) ?? null;
}

function anyWebUrl(): z.ZodURL {
  return z.url({ protocol: /^https?$/, error: "an http or https URL" });
}

/** Counts for the very field: one that is made of it by a further rule is another. */
function shown<Field extends z.ZodType>(field: Field, show: (text: string) => string): Field {
  showingByField.set(field, show);
  return field;
}

/** Where its nodes listen unless told otherwise. */
const PORT_OF_CORROSION = 4001;

/** Settings of an app. A misspelt name is refused: the app would run without what it asked for. */
export const appSettings = z.record(z.string(), z.unknown()).transform((written, context) => {
  const { settings, problems } = readSettings(written);
  for (const { name, allowed: message } of problems) {
    context.addIssue({
      code: "custom",
      path: name === "" ? [] : [name],
      input: written[name],
      message,
    });
  }
  return settings;
});
