/** The `[signer]` and `[renewal]` sections, which `patina init` and `patina join` write. */
import { z } from "zod";
import type { GossipConfig } from "#replica/config.ts";
import { hostPort, milliseconds, path, required } from "#replica/config-fields.ts";

/** Maximum number of signing hosts that a host knows. */
export const SIGNERS_MAX = 16;

const dialable = hostPort.refine((text) => !text.endsWith(":0"), "a port from 1");

export const signerSection = z
  .strictObject({
    addr: required(
      dialable,
      "TCP address on which this host issues and renews the certificates of other hosts.",
    ),
    external_addr: dialable
      .optional()
      .describe(
        "Address at which other hosts reach this host's signer, which issues their" +
          " certificates. Defaults to `signer.addr`, and is required if that is a wildcard.",
      ),
    ca_dir: required(
      path,
      "Directory with the CA keys, the join tokens and the list of hosts. `patina init` creates it.",
    ),
    allow_join: z
      .boolean()
      .default(false)
      .describe(
        "Lets new hosts join the cluster with a token. If false, this host only renews the" +
          " certificates of existing hosts.",
      ),
    peers: z
      .array(dialable)
      .max(SIGNERS_MAX - 1, `at most ${SIGNERS_MAX - 1} addresses`)
      .default([])
      .describe(
        "Addresses of the other signers (hosts that issue certificates). Signers exchange" +
          " their lists of joined hosts every minute, and give these addresses to every host" +
          " that contacts them.",
      ),
    name_grace_ms: milliseconds
      .default(120_000)
      .describe(
        "Time for which a host must have been down before a new host can join under its name.",
      ),
    certificate_days: z
      .int()
      .min(45, "45 to 365")
      .max(365, "45 to 365")
      .default(90)
      .describe(
        "Lifetime of issued certificates in days. Hosts renew after a third of it. A higher" +
          " value tolerates a longer outage of all signers, but a removed host keeps its access" +
          " for longer on members that have not received its removal.",
      ),
  })
  .refine(
    ({ addr, external_addr }) =>
      external_addr !== undefined || !/^(?:0\.0\.0\.0|\[::]):/.test(addr),
    { path: ["external_addr"], message: "an address, because signer.addr is a wildcard" },
  );

export const renewalSection = z.strictObject({
  signers: z
    .array(dialable)
    .min(1, "at least one address")
    .max(SIGNERS_MAX, `at most ${SIGNERS_MAX} addresses`)
    .describe(
      "Addresses of the signers (hosts that issue certificates) that renew this host's" +
        " replication certificates. The host also uses any other signers that they report.",
    ),
});

export type SignerConfig = z.infer<typeof signerSection>;
type RenewalConfig = z.infer<typeof renewalSection>;

/** Rejects `[signer]` and `[renewal]` unless the host uses the kind of certificates that a signer issues. */
export function checkEnrollment(
  config: {
    readonly gossip: GossipConfig;
    readonly signer?: SignerConfig | undefined;
    readonly renewal?: RenewalConfig | undefined;
    readonly uplink?: object | undefined;
  },
  context: z.RefinementCtx,
): void {
  const reject = (path: string[], message: string): void =>
    context.addIssue({ code: "custom", path, input: undefined, message });
  const { standalone, plaintext, tls } = config.gossip;
  if (config.uplink !== undefined) {
    const reason = "because [uplink] makes this a restricted host";
    if (!standalone) reject(["gossip", "standalone"], `true, ${reason}`);
    if (config.signer !== undefined) reject(["signer"], `no such section, ${reason}`);
    return;
  }
  if (config.signer === undefined && config.renewal === undefined) return;
  if (standalone || plaintext || tls?.ca_file === undefined || tls.client === undefined) {
    reject(
      ["gossip", "tls"],
      "mutual TLS with ca_file and client, which [signer] and [renewal] need",
    );
  }
  if (tls?.verify_actor === true) {
    reject(
      ["gossip", "tls", "verify_actor"],
      "false, because a signer's certificates have no actor ID",
    );
  }
}
