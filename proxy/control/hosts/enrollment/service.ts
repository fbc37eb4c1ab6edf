/** Admits hosts and renews gossip certificates. The regional replica does so for both clusters. */
import { clearCondition } from "#model/conditions/conditions.ts";
import { TOKENS_SERVICE } from "../../apps/tokens/service.ts";
import { ADDRESSES_SERVICE } from "../addresses/service.ts";
import { COPIES_SERVICE } from "../copies/service.ts";
import { GRANTS_SERVICE } from "../grants/service.ts";
import { DIAGNOSIS_SERVICE } from "../../monitoring/diagnosis/service.ts";
import { PROBLEMS_SERVICE } from "../../monitoring/problems/service.ts";
import { REMOVALS_SERVICE } from "../removals/service.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import { UPLINK_SERVICE } from "../uplink/agent/service.ts";
import { RESTRICTED_HOSTS_SERVICE } from "../uplink/member/service.ts";
import type { Enrollment } from "./enrollment.ts";

export const ENROLLMENT_SERVICE: ControlService<Enrollment> = {
  name: "enrollment",
  needsOwnName: true,
  async start(context) {
    const { config, cluster, stateFolder, replica, log, quicAddonPath, find } = context;
    if (cluster === "global" || (config.signer ?? config.renewal) === undefined) return null;
    if (config.signer !== undefined) {
      const { CaDirectory } = await import("./signer/ca-directory.ts");
      const directory = new CaDirectory(config.signer.ca_dir);
      const region = config.replica.region.toLowerCase();
      find(TOKENS_SERVICE)?.setKeySource?.(
        async () => (await directory.ofRegion(region))?.trusted ?? [],
      );
    }
    const { Enrollment } = await import("./enrollment.ts");
    const grants = find(GRANTS_SERVICE)?.grants;
    const enforcer = find(REMOVALS_SERVICE);
    const own = find(COPIES_SERVICE)?.own;
    const enrollment = new Enrollment({
      config,
      stateFolder,
      replica,
      enforcer,
      isClockDisputed: find(DIAGNOSIS_SERVICE)?.isClockDisputed,
      onRenewalFailed: async () => await own?.checkFile(),
      quicAddonPath,
      log,
      restrictedObstacle: grants && ((host) => grants.obstacleTo(host)),
      announce: async (arrival) => (await find(ADDRESSES_SERVICE)?.admit(arrival)) === true,
      reportSigner: signerReporter(context),
    });
    if (enforcer !== null) {
      enforcer.onSigners = (announced) => {
        enrollment.meetSigners(announced);
        return [...enrollment.signers];
      };
    }
    const uplink = find(UPLINK_SERVICE);
    const restricted = find(RESTRICTED_HOSTS_SERVICE);
    if (uplink !== null) uplink.onSigners = (addresses) => enrollment.meetSigners(addresses);
    if (restricted !== null) restricted.listSigners = () => enrollment.signers;
    await enrollment.start();
    // The signer of a superseded copy lacks later revocations.
    const stop = (): void => {
      void enrollment.stop();
      clearCondition(log, "signer-unreachable");
    };
    if (own?.superseded.aborted) stop();
    else own?.superseded.addEventListener("abort", stop);
    // The uplink may have connected already.
    enrollment.meetSigners(uplink?.signers ?? []);
    return enrollment;
  },
};

/** Returns a function that shows a signer's problem in `/readyz` and `patina status`. */
function signerReporter({ config, find, reportImpairment }: ControlContext) {
  const board = find(PROBLEMS_SERVICE);
  const subject = config.replica.node;
  let reported: string | null | undefined;
  return (problem: string | null): void => {
    if (problem === reported) return;
    reported = problem;
    reportImpairment?.("signer", problem);
    const message = `Hosts cannot join or renew at ${subject}: ${problem}`;
    const critical = { kind: "source", severity: "critical", subject, message } as const;
    board?.set("signer", problem === null ? [] : [critical]);
  };
}
