/** Schema of the `[acme]` section, which lets edges order certificates from a CA. */
import { z } from "zod";
import {
  domain,
  hostPort,
  isDnsServer,
  milliseconds,
  path,
  required,
  secret,
} from "#replica/config-fields.ts";
import { isNetwork } from "../sockets/address-list.ts";

export const LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory";

export const TSIG_ALGORITHMS = [
  "hmac-sha1",
  "hmac-sha224",
  "hmac-sha256",
  "hmac-sha384",
  "hmac-sha512",
] as const;

const directoryUrl = z.string().refine((text) => {
  const url = URL.parse(text);
  const isLocal = url?.protocol === "http:" && ["127.0.0.1", "[::1]"].includes(url.hostname);
  return (url?.protocol === "https:" || isLocal) && url?.username === "" && url.password === "";
}, "an https URL without credentials");

/** The keys that the primary and the fallback CA have in common. */
const caFields = {
  ca_file: path
    .optional()
    .describe(
      "Root certificates for the HTTPS connection to a private CA. Defaults to Node's and the system's CAs.",
    ),
  profile: z
    .string()
    .min(1, "a name")
    .optional()
    .describe("Certificate profile to request, such as `shortlived`. If unset, the CA chooses."),
  eab: z
    .strictObject({
      key_id: required(
        secret("a key ID"),
        "Key ID for external account binding, which some CAs require.",
      ),
      hmac_key: required(
        secret("a key in base64url"),
        "The HMAC key that belongs to `key_id`, in base64url.",
      ),
    })
    .optional(),
};

/** It contains no secret, because a signer sends its `[acme]` keys to joining edges. */
const dnsProvider = z
  .strictObject({
    provider: z.enum(["cloudflare", "rfc2136"]),
    zones: z.array(domain).min(1, "at least one domain"),
    secret_file: path.optional(),
    secret_env: z
      .string()
      .regex(/^[A-Z_][A-Z\d_]*$/, "the name of an environment variable, in upper case")
      .optional(),
    server: z
      .string()
      .refine(
        (text) =>
          isDnsServer(text) || [text, `${text}:53`].some((one) => hostPort.safeParse(one).success),
        "a host with or without a port",
      )
      .optional(),
    key_name: z
      .string()
      .regex(/^(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?$/, "the name of a TSIG key")
      .optional(),
    algorithm: z.enum(TSIG_ALGORITHMS).optional(),
  })
  .superRefine((entry, context) => {
    const reject = (key: string, message: string): void =>
      context.addIssue({ code: "custom", path: [key], input: undefined, message });
    if ((entry.secret_file === undefined) === (entry.secret_env === undefined))
      reject(
        "secret_file",
        "either a file with the secret, or the name of a variable in secret_env",
      );
    if (entry.provider === "rfc2136" && entry.server === undefined)
      reject("server", "the address of the DNS server that accepts updates");
    for (const key of ["server", "key_name", "algorithm"] as const) {
      if (entry.provider !== "rfc2136" && entry[key] !== undefined)
        context.addIssue({
          code: "custom",
          path: [key],
          input: entry[key],
          message: 'no value, unless provider is "rfc2136"',
        });
    }
  });

export type DnsProviderConfig = z.infer<typeof dnsProvider>;

export const acmeSection = z
  .strictObject({
    directory: directoryUrl
      .default(LETS_ENCRYPT)
      .describe(
        "Directory URL of the CA. Adding the `[acme]` section accepts the CA's terms of service.",
      ),
    ...caFields,
    email: z.email("an email address").optional().describe("Contact address for a new account."),
    addresses: z
      .array(z.string().refine(isNetwork, "an IP address or a network in CIDR notation"))
      .default([])
      .describe(
        "The platform's public IP addresses or networks, in all regions. A certificate is ordered" +
          " only when all A and AAAA records of its hostname are in this list.",
      ),
    cname_target: domain
      .optional()
      .describe(
        "A name that resolves to the edges. The API lists it as the target for the CNAME records of" +
          " customers' domains; see docs/guides/custom-domains.md.",
      ),
    check_dns: z
      .boolean()
      .default(true)
      .describe(
        "Checks a hostname's DNS records before ordering. Without the check, hostnames that point" +
          " elsewhere use up the CA's rate limits.",
      ),
    dns_servers: z
      .array(z.string().refine(isDnsServer, "an IP address with or without a port"))
      .default([])
      .describe(
        "Recursive DNS servers for that check and for `dns-01`. If empty, the system's servers are used.",
      ),
    default_tls: z
      .enum(["off", "auto"])
      .default("off")
      .describe("The `tls` value of hostnames that do not set one: `off` or `auto`."),
    challenges: z
      .array(z.enum(["http-01", "tls-alpn-01", "dns-01"]))
      .min(1, "at least one challenge type")
      .default(["http-01", "tls-alpn-01"])
      .describe(
        "Challenge types in order of preference: `http-01`, `tls-alpn-01` or `dns-01`. After a" +
          " failed validation, the next type is used. Wildcards always use `dns-01`, and names in the zones of `dns_providers` try it first.",
      ),
    dns_providers: z
      .array(dnsProvider)
      .default([])
      .describe(
        "List of DNS providers that create the TXT records for `dns-01`. Each has `provider`" +
          " (`cloudflare` or `rfc2136`), `zones`, and `secret_file`. `secret_env` names an environment variable instead, which only a restart" +
          " reads again. For `rfc2136`, add" +
          " `server`, and optionally `key_name` and `algorithm`; see docs/guides/automatic-https.md#wildcards.",
      ),
    dns_command: z
      .array(z.string().min(1, "a program or an argument"))
      .min(1, "a program with its arguments")
      .optional()
      .describe(
        "Program and arguments that add and remove the TXT records of all other zones; see" +
          " docs/guides/automatic-https.md#wildcards.",
      ),
    orders_max: z
      .int()
      .min(1, "1 to 256")
      .max(256, "1 to 256")
      .default(16)
      .describe(
        "Maximum number of first attempts that an edge runs concurrently. Retries have as many slots again. One app uses at most half of either.",
      ),
    app_orders_max: z
      .int()
      .min(0, "0 to 1000000")
      .max(1_000_000, "0 to 1000000")
      .default(100)
      .describe(
        "New orders that one app may place in three hours, across all edges. Renewals are exempt." +
          " 0 disables the limit.",
      ),
    timeout_ms: milliseconds
      .default(30_000)
      .describe(
        "Timeout for one request to the CA. A validation, an issuance and `dns_command` may each take ten times as long.",
      ),
    retry_ms: milliseconds
      .default(60_000)
      .describe(
        "Delay after a hostname's first failed order. All other retry intervals scale with it. A" +
          " lower value can exceed the CA's limit on failed validations.",
      ),
    takeover_ms: milliseconds
      .default(20_000)
      .describe(
        "How long an edge waits before it checks whether the edge ahead of it is handling a hostname.",
      ),
    fallback: z
      .strictObject({
        directory: required(
          directoryUrl,
          "Directory URL of a CA to use when the first is unavailable, rate limited or rejects a hostname.",
        ),
        ...caFields,
      })
      .optional(),
  })
  .superRefine((acme, context) => {
    const reject = (key: string, message: string): void =>
      context.addIssue({ code: "custom", path: [key], input: undefined, message });
    if (acme.check_dns && acme.addresses.length === 0) {
      reject("addresses", "the platform's public IP addresses, or acme.check_dns = false");
    }
    const zones = acme.dns_providers.flatMap((provider) => provider.zones);
    if (acme.challenges.includes("dns-01") && acme.dns_command === undefined && zones.length === 0)
      reject(
        "dns_command",
        "a program, or acme.dns_providers, because acme.challenges contains dns-01",
      );
    const repeated = zones.find((zone, at) => zones.indexOf(zone) < at);
    if (repeated !== undefined)
      reject("dns_providers", `one provider for each zone, but ${repeated} is listed twice`);
  });

export type AcmeConfig = z.infer<typeof acmeSection>;

/** Returns the keys of a section whose values are not the defaults. */
export function changedAcmeKeys(acme: AcmeConfig): Record<string, unknown> {
  const defaults: Record<string, unknown> = z.object(acmeSection.shape).parse({});
  return Object.fromEntries(
    Object.entries(acme).filter(
      ([key, value]) => JSON.stringify(value) !== JSON.stringify(defaults[key]),
    ),
  );
}
