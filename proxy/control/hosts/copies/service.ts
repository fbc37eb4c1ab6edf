/** Keeps a clone or a superseded copy of a host from writing, and reports why. */
import { listCondition } from "#model/conditions/conditions.ts";
import { copiedNameFile } from "#replica/store/copied-name.ts";
import { storeError } from "#replica/store/errors.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import type { OwnCopy } from "./own-copy.ts";

/** `own` is null on a host that has no certificate from a CA. */
export const COPIES_SERVICE: ControlService<{ readonly own: OwnCopy | null }> = {
  name: "copies",
  async start(context) {
    const { store } = context.replica;
    if (store.copyReason !== null) reportCopiedName(context);
    const own = await startOwnCopy(context);
    // The Kubernetes source does not run on a copy, and a starting edge would wait for it.
    if (store.copyReason !== null) context.reportEndpointsChecked?.();
    // The store still accepts writes to user tables, which would never leave a superseded copy.
    const rejectIfCopy = (): undefined => {
      if (own?.superseded.aborted && store.copyReason !== null)
        throw storeError("STORE_COPY", store.copyReason);
    };
    return { own, admitWrite: () => own?.firstCheck?.then(rejectIfCopy) ?? rejectIfCopy() };
  },
};

async function startOwnCopy(context: ControlContext): Promise<OwnCopy | null> {
  const { uplink, gossip } = context.config;
  const { ca_file, client } = (gossip.standalone || gossip.plaintext ? null : gossip.tls) ?? {};
  const files = uplink ?? (client && ca_file !== undefined ? { ...client, ca_file } : undefined);
  if (files === undefined) return null;
  const own = new (await import("./own-copy.ts")).OwnCopy(context, files);
  await own.start();
  return own;
}

function reportCopiedName({ config, replica, log }: ControlContext): void {
  const { node } = config.replica;
  const text = `the clone at ${replica.gossipAddress} still has the original's name ${node}, so it publishes nothing`;
  listCondition(log, "node-name-copied", text);
  log.error(
    "node-name-copied",
    `${text}. If the original no longer exists, delete ${copiedNameFile(config.db.path)}, and repeat any init or join.` +
      " Otherwise, a clone with certificates from init or join must join under another name, with a new" +
      " config and data directory. Restart any other clone, after changing replica.node if that is set",
    { node },
  );
}
