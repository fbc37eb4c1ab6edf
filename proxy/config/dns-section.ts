/** Schema of the `[dns]` section, whose presence turns the DNS server on. */
import { z } from "zod";
import { ipPort, milliseconds, wholeNumber } from "#replica/config-fields.ts";
import { network } from "./proxy-section.ts";

/** A longer zone would leave no space for a machine label and an app label in a name. */
const ZONE_LENGTH_MAX = 120;

export const dnsSection = z.strictObject({
  addr: z
    .union([ipPort, z.array(ipPort).min(1, "at least one address")])
    .prefault("127.0.0.1:8053")
    .describe(
      "IP address and port, or a list of them, on which the DNS server listens for UDP and TCP." +
        " On a host with several addresses, list them instead of using `0.0.0.0` or `[::]`, so" +
        " that each response has the source address that the client expects.",
    ),
  zone: z
    .string()
    .max(ZONE_LENGTH_MAX, `at most ${ZONE_LENGTH_MAX} characters`)
    .regex(/^[a-z0-9-]{1,63}(?:\.[a-z0-9-]{1,63})*\.?$/i, "a domain name, such as internal")
    .default("internal")
    .describe("The domain under which apps have their names. Queries for other names are refused."),
  ttl_secs: wholeNumber
    .max(3_600, "at most 3600")
    .default(5)
    .describe(
      "How long clients may cache a response, including a negative one. With a higher value," +
        " they send fewer queries, but keep using a failed machine for longer.",
    ),
  allowed_networks: z
    .array(network)
    .default(["127.0.0.0/8", "::1"])
    .describe(
      "Addresses and networks from which machines may send queries. A machine can resolve only" +
        " its own app and the apps with the same `dns_group`.",
    ),
  trusted_networks: z
    .array(network)
    .default([])
    .describe(
      "Addresses and networks that may resolve every app, whether or not they are in" +
        " `dns.allowed_networks`. Do not list a resolver that customers can query.",
    ),
  tcp_connections_max: wholeNumber
    .min(1, "at least 1")
    .default(256)
    .describe(
      "Maximum number of TCP connections to the DNS server. At the limit, a new connection" +
        " replaces the oldest one of the client that has the most.",
    ),
  tcp_timeout_ms: milliseconds
    .default(5_000)
    .describe(
      "How long a TCP connection to the DNS server may stay open without a complete query.",
    ),
});

export type DnsConfig = z.infer<typeof dnsSection>;
