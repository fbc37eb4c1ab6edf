/** Schema of `[proxy.tcp]`, which lets apps expose services that do not use HTTP. */
import { isIP } from "node:net";
import { z } from "zod";
import { hostPort } from "#replica/config-fields.ts";
import { expandPorts } from "./tcp-ports.ts";

/** Each port needs a file descriptor in the supervisor, and one more per data-plane thread. */
const PORTS_MAX = 2_000;

const RANGE_FORM = 'a port, or a range such as "20000-20099"';
const range = z
  .union([z.int(), z.string()], { error: RANGE_FORM })
  .refine((written) => expandPorts([written]).length > 0, RANGE_FORM);

export const tcpSection = z.strictObject({
  ports: z
    .array(range)
    .refine((ranges) => expandPorts(ranges).length <= PORTS_MAX, `at most ${PORTS_MAX} ports`)
    .default([])
    .describe(
      'Ports and ranges that apps can claim, such as `[6379, "20000-20099"]`, up to 2,000 ports' +
        " in total; see docs/guides/tcp-services.md.",
    ),
  host: z
    .string()
    .refine((host) => isIP(host) !== 0, "an IP address without brackets or port")
    .default("0.0.0.0")
    .describe("IP address on which `ports` are opened. `::` accepts IPv4 and IPv6."),
  sni: z
    .boolean()
    .default(false)
    .describe(
      "Lets hostnames lead to TCP services on the HTTPS listener, selected by the server name" +
        " (SNI) in the TLS handshake.",
    ),
  postgres_addr: hostPort
    .optional()
    .describe(
      "Address of a listener for PostgreSQL clients, which selects the database by SNI after the" +
        " client's `SSLRequest`. It uses the certificates of the HTTPS listener.",
    ),
});
