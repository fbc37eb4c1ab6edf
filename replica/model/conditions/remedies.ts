/** Words the remedy of a condition for the way in which Patina is installed. */
import { type ConditionCode, CONDITIONS } from "./declarations.ts";

export type Installation =
  | { readonly kind: "systemd"; readonly unit: string }
  | { readonly kind: "kubernetes" | "container" | "other" };

export function remedyOf(code: ConditionCode, installation: Installation): string {
  const { restart, log } = phrasesOf(installation);
  return CONDITIONS[code].remedy.replace("{restart}", restart).replace("{log}", log);
}

/** Returns the instructions for restarting Patina and for reading its log. */
export function phrasesOf(installation: Installation): { restart: string; log: string } {
  switch (installation.kind) {
    case "systemd": {
      const { unit } = installation;
      return {
        restart: `run \`systemctl restart ${unit}\``,
        log: `read \`journalctl -u ${unit}\``,
      };
    }
    case "kubernetes":
      return { restart: "run `kubectl rollout restart`", log: "read `kubectl logs`" };
    case "container":
      return { restart: "restart the container", log: "read the container's log" };
    case "other":
      return { restart: "restart Patina", log: "read Patina's log" };
  }
}

/** Recognizes the installation from the text of `/proc/self/cgroup` and the process's environment. */
export function installationOf(host: {
  readonly cgroup: string;
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly isContainer: boolean;
}): Installation {
  // A shell can run within another program's unit, such as sshd's.
  const unit = /\/system\.slice\/(?:.*\/)?([^/]*patina[^/]*)\.service$/m.exec(host.cgroup)?.[1];
  if (unit !== undefined) return { kind: "systemd", unit };
  if (host.env["KUBERNETES_SERVICE_HOST"] !== undefined) return { kind: "kubernetes" };
  return { kind: host.isContainer ? "container" : "other" };
}
