/** Schema of the `[sources]` section, which selects where a host finds the objects it publishes. */
import { isIP } from "node:net";
import { z } from "zod";
import { isDnsServer, milliseconds, path, required } from "#replica/config-fields.ts";
import { kubernetesSection } from "./kubernetes-section.ts";

const files = z.strictObject({
  path: required(
    path,
    "Directory of TOML, YAML and JSON files whose apps, hostnames and machines this host" +
      " publishes. See docs/guides/files.md.",
  ),
  env: z
    .array(z.string().regex(/^[A-Za-z_]\w*\*?$/, "a variable's name, or a prefix that ends in *"))
    .default([])
    .describe(
      "Environment variables that watched files with `expand_env: true` may use, such as `DOMAIN` or" +
        " `SITE_*`. Their values are replicated to every member.",
    ),
});

const docker = z.strictObject({
  socket: required(
    path,
    "Unix socket of the Docker engine whose labelled containers this host publishes. See" +
      " docs/guides/docker.md.",
  ),
  network: z
    .string()
    .min(1, "the name of a Docker network")
    .optional()
    .describe(
      "Docker network that edges can reach directly. Containers on it are published with their" +
        " own IP address instead of a published port.",
    ),
  app_settings: z
    .boolean()
    .default(false)
    .describe(
      "Lets `patina.settings.*` labels set any setting of a container's app, as an admin token can." +
        " If false, a container with such a label is not published.",
    ),
});

const consul = z.strictObject({
  tag: z
    .string()
    .min(1, "a tag")
    .default("patina")
    .describe(
      "Tag of the Consul services that this host publishes. Consul is read only if the section" +
        " `[sources.consul]` is present. See docs/guides/consul.md.",
    ),
});

const dns = z.strictObject({
  interval_ms: milliseconds
    .default(10_000)
    .describe(
      "Time between lookups of the DNS names in this host's service addresses. A higher value" +
        " follows a change later, and a lower one sends more queries.",
    ),
  servers: z
    .array(z.string().refine(isDnsServer, "an IP address with or without a port"))
    .default([])
    .describe(
      "DNS servers that resolve the names in this host's service addresses. If empty, the" +
        " system's resolver is used, including its hosts file and search domains.",
    ),
});

export const sourcesSection = z.strictObject({
  host_address: z
    .string()
    .refine((text) => isIP(text) !== 0, "an IP address")
    .optional()
    .describe(
      "IP address at which edges reach this host. It is used for Docker's published ports and" +
        " for Consul services without an address. Defaults to this host's gossip address.",
    ),
  internal_tls: z
    .boolean()
    .default(false)
    .describe(
      "Lets Docker labels and Consul tags request certificates from the internal CA. On Kubernetes, every" +
        " hostname that the CA can certify then gets one.",
    ),
  files: files.optional(),
  docker: docker.optional(),
  consul: consul.optional(),
  kubernetes: kubernetesSection.optional(),
  dns: dns.prefault({}),
});
