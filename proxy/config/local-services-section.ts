/** Schema of the `[local_services]` section, which limits what reaches the programs on this host. */
import { z } from "zod";
import { CONNECT_AS } from "#model/rows/source-address.ts";

export const localServicesSection = z.strictObject({
  tcp_connect_as: z
    .enum(CONNECT_AS)
    .default("remote")
    .describe(
      "Default of `connect_as` for TCP services on loopback. With `remote`, connections come from" +
        " 127.64.0.1. With `local`, they come from 127.0.0.1, which databases trust.",
    ),
  token_containers: z
    .enum(["own", "all"])
    .default("own")
    .describe(
      "Containers in its networks that an app token may publish. With `own`, a label must assign" +
        " them to its app. `all` includes those without a label.",
    ),
  token_ports: z
    .enum(["granted", "all"])
    .default("granted")
    .describe(
      "Ports that an app token may use on a host's own addresses. `granted` allows only the ports" +
        " in `--loopback-port`. `all` allows every port, except on loopback.",
    ),
});
