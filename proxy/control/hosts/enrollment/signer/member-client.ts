/** Sends a signer's surveys and removals to the gossip ports of members. */
import { deliverRemovals, queryMembers } from "#replica/driver/certificates/removal-delivery.ts";
import type { BackendOptions } from "#replica/driver/quic/options.ts";
import type { Removal } from "#proxy/removals/removal.ts";
import { memberReport, type MemberReport, type Survey } from "../../removals/member-report.ts";
import type { CaDirectory } from "./ca-directory.ts";
import { parseJson } from "../record-files.ts";
import { issueSignerCertificate } from "./signer-certificates.ts";

/** The name of the global cluster. No region has it. */
export const GLOBAL = "*";

export interface MemberClient {
  /** Returns the outcome for each target in order. */
  survey(
    cluster: string,
    targets: readonly string[],
    survey: Survey,
  ): Promise<(MemberReport | null)[]>;
  /** Returns whether any target has confirmed the removals. */
  deliver(cluster: string, targets: readonly string[], all: readonly Removal[]): Promise<boolean>;
}

export function createMemberClient(directory: CaDirectory, quic: BackendOptions): MemberClient {
  const certificatesOf = async (cluster: string) => {
    const authorities = await (cluster === GLOBAL
      ? directory.global()
      : directory.ofRegion(cluster));
    if (authorities === null) return null;
    return {
      authoritiesPem: authorities.trusted.map(({ certificatePem }) => certificatePem).join("\n"),
      server: await issueSignerCertificate(authorities.current, "server"),
      client: await issueSignerCertificate(authorities.current, "client"),
      checksServers: true,
    };
  };
  const frameOf = (message: object): Buffer => Buffer.from(JSON.stringify(message));
  return {
    async survey(cluster, targets, survey) {
      const certificates = targets.length === 0 ? null : await certificatesOf(cluster);
      if (certificates === null) return targets.map(() => null);
      const outcomes = await queryMembers(targets, frameOf({ survey }), certificates, quic);
      return outcomes.map((outcome) =>
        outcome.kind === "responded" ? parseJson(outcome.text, memberReport) : null,
      );
    },
    async deliver(cluster, targets, all) {
      const certificates = await certificatesOf(cluster);
      if (certificates === null) return false;
      const outcomes = await deliverRemovals(targets, all.map(frameOf), certificates, quic);
      return outcomes.some(({ kind }) => kind === "enforced");
    },
  };
}
