/** Schema of the `[local_services]` section, which limits what reaches the programs on this host. */
import { z } from "zod";
import { CONNECT_AS } from "#model/rows/source-address.ts";

export const localServicesSection = z.strictObject({
  tcp_connect_as: z
    .enum(CONNECT_AS)
    .optional()
    .describe(
      "Default of `connect_as` for TCP services on loopback. With `remote`, which `patina init`" +
        " sets, connections come from 127.64.0.1. With `local`, they come from 127.0.0.1, which" +
        " databases trust. If unset, it acts as `local`, and `patina status` reports each such service.",
    ),
  token_containers: z
    .enum(["own", "all"])
    .optional()
    .describe(
      "Containers in its networks that an app token may publish. With `own`, which `patina init` sets," +
        " a label must assign them to its app. `all` includes those without a label. If unset, it acts" +
        " as `all`, and `patina status` reports the tokens that this concerns.",
    ),
  token_ports: z
    .enum(["granted", "all"])
    .optional()
    .describe(
      "Ports that an app token may use on the addresses of a host with a relay. With `granted`," +
        " which `patina init` sets, these are the ports in `--loopback-port`. If unset, it acts as" +
        " `all`, and `patina status` reports the tokens that this concerns.",
    ),
});
