/**
 * Gives every host the keys of `[acme]` that the certificate routes need. Only edges have that section, so
 * other hosts request the keys by direct message.
 */
import { isIP } from "node:net";
import { z } from "zod";
import { isLetsEncrypt } from "#base/net/public-names.ts";
import type { Replica } from "#replica/replica.ts";
import type { AcmeConfig } from "../../../config/acme-section.ts";
import { evenPauses, RequestChannel } from "../../request-channel.ts";
import { jsonCodec, type RequestTopic } from "../../request-topic.ts";

export type PlatformSettings = z.infer<typeof settingsSchema>;

/** Returns a function that resolves with the settings, or with null if no edge has sent them. */
export function sharePlatformSettings(
  { direct, query }: Pick<Replica, "direct" | "query">,
  acme: AcmeConfig | undefined,
): () => Promise<PlatformSettings | null> {
  let settings = acme === undefined ? null : settingsOf(acme);
  const channel = new RequestChannel(TOPIC, {
    direct,
    serve: () => (acme === undefined ? [] : [settingsOf(acme)]),
    // A late response is stored too, for the next caller.
    onResponse(received) {
      if (acme === undefined) settings = received;
    },
  });
  const request = async (): Promise<void> => {
    const edges = (await query({ sql: EDGES })).flat().map(String);
    await channel.call(edges, {}, { pausesMs: PAUSES_MS });
  };
  let latest = { done: Promise.resolve(), untilMs: 0 };
  return async () => {
    if (acme === undefined && performance.now() >= latest.untilMs)
      latest = { done: request(), untilMs: performance.now() + CACHE_MS };
    await latest.done;
    return settings;
  };
}

function settingsOf(acme: AcmeConfig): PlatformSettings {
  const singles = acme.addresses.map((text) => text.replace(/(?<=\.\d+)\/32$|\/128$/, ""));
  const ofFamily = (family: number) =>
    singles.filter((text) => isIP(text) === family).slice(0, ADDRESSES_MAX);
  return {
    defaultTls: acme.default_tls,
    isLetsEncrypt: isLetsEncrypt(acme.directory),
    hasDnsAccess: acme.dns_command !== undefined || acme.dns_providers.length > 0,
    target: acme.cname_target ?? null,
    addresses: [...ofFamily(4), ...ofFamily(6)],
  };
}

const settingsSchema = z.object({
  defaultTls: z.enum(["auto", "off"]),
  isLetsEncrypt: z.boolean(),
  hasDnsAccess: z.boolean(),
  target: z.string().nullable(),
  addresses: z.array(z.string()),
});

/** A request is empty, and its response is `PlatformSettings` in JSON. */
const TOPIC: RequestTopic<object, PlatformSettings> = {
  name: "acme-settings",
  request: {
    encode: () => new Uint8Array(),
    decode: ({ length }) => (length === 0 ? {} : undefined),
  },
  response: jsonCodec(settingsSchema),
};
const EDGES = "SELECT lower(actor_id) FROM patina_nodes WHERE kind = 'edge'";
const PAUSES_MS = evenPauses(8, 100);
const CACHE_MS = 5_000;
/** Addresses of each family. With more, the response might not fit into a direct message. */
const ADDRESSES_MAX = 8;
