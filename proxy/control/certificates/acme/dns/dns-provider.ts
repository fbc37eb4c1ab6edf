/** The interface of a service that hosts DNS zones, and the secret that gives access to it. */
import { readFile } from "node:fs/promises";
import { errorText } from "#base/errors.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import type { DnsProviderConfig } from "#proxy/config/acme-section.ts";

/** One value of a TXT record. The name has no final dot. */
export interface TxtRecord {
  readonly name: string;
  readonly value: string;
}

/**
 * Both methods are idempotent, and leave the name's other values unchanged, because `example.com` and
 * `*.example.com` share a name. Their errors can be shown to customers.
 */
export interface DnsProvider {
  add(record: TxtRecord, signal: AbortSignal): Promise<void>;
  remove(record: TxtRecord, signal: AbortSignal): Promise<void>;
}

/** Reads a provider's secret. It is read for each use, so a new file needs no reload. */
export async function readSecret(config: DnsProviderConfig): Promise<string> {
  const { secret_file: file, secret_env: variable = "" } = config;
  if (file === undefined) {
    const value = process.env[variable]?.trim();
    // The message omits the name, in case the secret itself was written there.
    if (!value) throw new Error("the variable that secret_env names is not set");
    return value;
  }
  const bytes = await readFile(file).catch((cause: unknown) => {
    throw new Error(`secret_file cannot be read: ${errorText(cause)}`, { cause });
  });
  const text = decodeUserText(bytes, file).trim();
  if (text === "") throw new Error(`${file} is empty`);
  return text;
}
