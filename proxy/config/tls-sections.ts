/** Schemas of the sections that configure TLS towards clients and towards machines. */
import { z } from "zod";
import { hostPort, path, wholeNumber } from "#replica/config-fields.ts";

/** Schema of `[proxy.tls]`. */
export const tlsSection = z.strictObject({
  addr: hostPort
    .optional()
    .describe(
      "Address of the HTTPS listener, which supports TLS 1.2 and 1.3. If unset, HTTPS is disabled.",
    ),
  certificates: z
    .array(z.strictObject({ cert_file: path, key_file: path }))
    .default([])
    .describe(
      "List of certificates, each with `cert_file` (PEM, including the chain) and" +
        " `key_file`. A client gets the certificate that matches the name it requests and a" +
        " key type it supports, or otherwise the first; see docs/guides/https.md. Changed" +
        " files are reloaded within 5 seconds or on SIGHUP, once the certificate and key" +
        " match.",
    ),
  min_version: z
    .enum(["1.2", "1.3"])
    .default("1.2")
    .describe("Minimum TLS version accepted from clients."),
  redirect_http: z
    .union([z.boolean(), z.literal("public")], { error: 'true, false or "public"' })
    .default(false)
    .describe(
      "Redirects HTTP requests to HTTPS, with 301 for GET and HEAD and 308 for other" +
        " methods. Requests from trusted proxies and requests for" +
        " `/.well-known/acme-challenge/` are not redirected. The value `public` also exempts IP" +
        " addresses and names such as `localhost` or `app.internal`, which no public CA certifies." +
        " With `[acme]`, a hostname that has no certificate yet gets 503 instead, or plain HTTP if it has `tls: off`.",
    ),
  public_port: z
    .int()
    .min(1, "1 to 65535")
    .max(65_535, "1 to 65535")
    .default(443)
    .describe(
      "The HTTPS port that clients connect to. It is used in redirects, and in" +
        " `X-Forwarded-Port` if `Host` has no port.",
    ),
  hsts_max_age_secs: wholeNumber
    .default(0)
    .describe(
      "The `max-age` of the `Strict-Transport-Security` header on HTTPS responses. 0 omits" +
        " the header. Browsers refuse plain HTTP for this long, even if you stop offering" +
        " HTTPS.",
    ),
});

/** Schema of `[proxy.upstream_tls]`. */
export const upstreamTlsSection = z.strictObject({
  ca_file: path
    .optional()
    .describe(
      'CA certificates for verifying machines with `protocol = "https"`; see' +
        " docs/guides/https.md#use-tls-to-machines. Defaults to Node's built-in CAs.",
    ),
  server_name: z
    .string()
    .min(1, "a name")
    .optional()
    .describe(
      "Hostname or IP address that machines' certificates must contain. A hostname is also" +
        " sent with SNI. If unset, a certificate must contain the DNS name or address of its service.",
    ),
});
