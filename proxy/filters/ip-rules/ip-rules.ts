/**
 * Allows or denies clients by their IP address. It runs on every edge and for every app that a request
 * reaches, because the first edge may not have received an app's new rules yet.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { network } from "#model/settings/foreign-syntax.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import { networks } from "#model/settings/network-setting.ts";
import { CONTINUE, defineFilter } from "../../exchange/filter.ts";
import { declareErrors } from "../../http/proxy-error.ts";
import type { SettingsOf } from "#model/settings/settings-schema.ts";

const ERRORS = declareErrors({
  IP_DENIED: {
    status: 403,
    meaning: "The app does not accept requests from this IP address.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
});

const SETTINGS = {
  ip_allow: defineSetting(networks, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: network,
  }),
  ip_deny: defineSetting(networks, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: network,
  }),
};

export const ipRules = defineFilter({
  name: "IP rules",
  filtersTcp: true,
  settings: SETTINGS,
  onInvalid: "deny",
  errors: ERRORS,
  compile(settings) {
    const admits = admissionOf(settings);
    if (admits === null) return null;
    return {
      onRequest: (request) =>
        admits(request.clientAddress) ? CONTINUE : request.fail(ERRORS.IP_DENIED),
    };
  },
  describe(_settings, { clientAddress, dryRun }, status) {
    dryRun?.assume("client_address", "ip_allow and ip_deny check the client's address");
    const client = dryRun?.isClientAssumed === true ? "an unlisted address" : clientAddress;
    return status === null ? `allows ${client}` : `denies ${client} with ${status}`;
  },
});

/** Returns a test for a client's address, or null if every client is allowed. */
function admissionOf(settings: SettingsOf<typeof SETTINGS>): ((address: string) => boolean) | null {
  const { ip_allow: allow, ip_deny: deny = [] } = settings;
  if (allow === undefined && deny.length === 0) return null;
  // An empty allow list admits no client, so that a script that generates one by mistake exposes nothing.
  const allowed = new NetworkSet(allow ?? ["0.0.0.0/0", "::/0"]);
  const denied = new NetworkSet(deny);
  // A connection's requests tend to follow each other. An unknown address is "", which is in no set.
  let lastAddress = "";
  let lastResult = false;
  return (address) => {
    if (address !== lastAddress) lastResult = allowed.has(address) && !denied.has(address);
    lastAddress = address;
    return lastResult;
  };
}
