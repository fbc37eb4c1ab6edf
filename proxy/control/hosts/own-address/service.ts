/** Reports that this host lacks its gossip address, which has either not appeared yet or changed. */
import { setCondition } from "#model/conditions/conditions.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { lacksAddress } from "#base/net/own-address.ts";
import { repeat } from "#base/periodic-task.ts";
import type { ControlContext, ControlService } from "../../service.ts";

export const OWN_ADDRESS_SERVICE: ControlService = {
  name: "own-address",
  start({ config, log, resources }) {
    if (config.gossip.standalone) return null;
    const { host } = splitHostPort(config.gossip.addr);
    const text = `this host lacks its gossip address ${host}, so it cannot reach other hosts; if the address has changed, stop Patina and ${describeFix(config)}`;
    let wasMissing = false;
    const check = async (): Promise<void> => {
      const isMissing = await lacksAddress(host);
      if (isMissing && !wasMissing) log.warn?.("address-missing", text, { host });
      wasMissing = isMissing;
      setCondition(log, "address-missing", isMissing ? text : null, { host });
    };
    void check();
    resources.use(repeat(INTERVAL_MS, () => void check()));
    return {};
  },
};

function describeFix({ signer, renewal }: ControlContext["config"]): string {
  if (signer !== undefined) return `run patina init --ca ${signer.ca_dir}`;
  return renewal === undefined ? "update the config" : "run patina join again";
}

const INTERVAL_MS = 5_000;
