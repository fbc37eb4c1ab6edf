/** Orders the writes of an approval, so that no app is reachable without its access rules at any step. */
import type { ApprovalRecord } from "#proxy/control/hosts/grants/approval-documents.ts";
import type { AppPlan } from "./app-plan.ts";

/** A null `body` or `record` is a deletion. */
export type Write =
  | { readonly kind: "apps" | "hostnames"; readonly id: string; readonly body: object | null }
  | { readonly kind: "record"; readonly app: string; readonly record: ApprovalRecord | null }
  | { readonly kind: "grant" | "revocation"; readonly apps: readonly string[] };

export function listWrites(plans: readonly AppPlan[]): Write[] {
  const each = (select: (plan: AppPlan) => Write | Write[]): Write[] => plans.flatMap(select);
  const grantOf = (kind: "grant" | "revocation", isAffected: (plan: AppPlan) => boolean) => {
    const apps = plans.filter(isAffected).map(({ app }) => app);
    return apps.length > 0 ? [{ kind, apps }] : [];
  };
  const appWrite = ({ app, changes, deleted, body }: AppPlan): Write[] =>
    deleted.app || changes.length > 0
      ? [{ kind: "apps", id: app, body: deleted.app ? null : body }]
      : [];
  return [
    ...each(({ app, interimRecord }) => ({ kind: "record", app, record: interimRecord })),
    ...each(({ deleted }) =>
      deleted.hostnames.map((id) => ({ kind: "hostnames", id, body: null })),
    ),
    ...each((plan) => (plan.isDefined ? appWrite(plan) : [])),
    ...grantOf("grant", ({ needsGrant }) => needsGrant),
    ...each(({ hostnames }) => hostnames.map(({ id, body }) => ({ kind: "hostnames", id, body }))),
    ...grantOf("revocation", ({ deleted }) => deleted.grant),
    ...each((plan) => (plan.isDefined ? [] : appWrite(plan))),
    ...each(({ app, record }) => ({ kind: "record", app, record })),
  ];
}
