/**
 * Requires a test for each command that `patina status` can name. The test causes the problem, runs the
 * command, and sees the problem end, usually with `followRemedy` from `tests/support/remedy-fixture.ts`.
 * If you add or change such a message, add its test to `REMEDIES`.
 */
import { basename } from "node:path";
import { expect, test } from "vitest";
import { CONDITION_CODES, CONDITIONS } from "#model/conditions/declarations.ts";
import { isCode, isTestCode, readTree, withoutComments } from "../support/source-tree.ts";

/** A part of the title of exactly one test, or the reason why there is no test. */
type Evidence = string | { readonly untested: string };

const NOT_SHOWN = { untested: "the status does not show this message" };
const ONLY_LISTS = { untested: "the command only lists more details" };
const NEEDS_EDIT = {
  untested: "the remedy is to edit the file, and the command is an alternative",
};
const READS_LOG = { untested: "the command only shows the log, and needs systemd or Kubernetes" };

/** The keys are the codes of conditions, and `FILE: COMMAND` for other messages. */
const REMEDIES: Readonly<Record<string, Evidence>> = {
  "app-failing": "patina explain --probe names the machine of a failing app",
  "relay-unreachable": "patina relay check names a host whose relay has lost its port",
  "relay-edge-unreachable": "patina join --signer reconnects an outbound-only host",
  "relay-edge-stalled": "inbound connections and large packets are dropped recovers",
  "machine-address-reused": "whose address was reused ends when it is uncordoned",
  "table-full": "a restart with a larger limit ends a full routing table",
  "http3-unavailable": "while another program has the UDP port",
  "access-rule-overruled": "has the rule that overrules an app's row",
  "access-rule-removed": "ends the report of another host's weaker rule",
  "certificate-missing": "patina certs add ends a missing certificate",
  "stored-certificates-expired": "patina certs replaces or removes an expired certificate",
  "stored-certificates-expire": "and one that is overdue for renewal",
  "cluster-tokens-unconfirmed": "patina tokens confirm ends the rejection of cluster tokens",
  "signer-unreachable": "patina tls renew ends a failed renewal",
  "certificate-renewal-failed": "after a long shutdown the signer renews itself",
  "host-down": "a host that is down leaves the status",
  "idle-host-down": "a host that is down leaves the status",
  "removed-host-remains": "readmits a restricted host although its only peer was removed",
  "replica-incomplete": "tells systemd that it waits for data",
  "own-host-removed": "after a long shutdown the signer renews itself",
  "own-host-moved": "until a join moves the name back",
  "node-name-conflict": "a restart with another replica.node ends a conflict",
  "clock-skew": {
    untested: "timedatectl would change the clock of the computer that runs the tests",
  },
  "brake-on": "patina history on an edge shows the object of a write loop",
  "writer-throttled": "patina history on an edge shows the object of a write loop",
  "replica-stuck": READS_LOG,
  "rows-removed": "an edge reports a hostname that its repair removed",
  "change-held": "a newer version of the row ends its quarantine once",
  "changeset-held": "a changeset that crashes the store thread twice is quarantined",
  "webhook-failed": READS_LOG,
  "edge-stalled": "a request that blocks the main loop restarts the edge",

  "addresses/address-service.ts: patina machines": ONLY_LISTS,
  "agent/uplink-status.ts: patina join": "patina join --signer reconnects an outbound-only host",
  "agent/uplink-status.ts: patina join-token":
    "inbound connections and large packets are dropped recovers",
  "agent/uplink.ts: patina join-token": NOT_SHOWN,
  "certificates/expiry-check.ts: patina certs": NOT_SHOWN,
  "cluster/cluster-tokens.ts: patina init": NOT_SHOWN,
  "cluster/cluster-tokens.ts: patina sync": NOT_SHOWN,
  "cluster/cluster-tokens.ts: patina tokens":
    "patina tokens confirm ends the rejection of cluster tokens",
  "coordination/api-apps.ts: patina apply": "patina apply replaces an app from the API with a site",
  "coordination/site-owners.ts: patina apply": "patina apply applies an outdated copy",
  "coordination/site-owners.ts: patina apps":
    "patina apps take-over applies a host's different copy",
  "docker/label-apps.ts: patina apps": "an access rule outlives its label until it is unset",
  "docker/settings-labels.ts: patina apps": NEEDS_EDIT,
  "files/document-file.ts: patina deploy": NEEDS_EDIT,
  "files/file-steps.ts: patina apply": "stops reporting an outdated file that the API has applied",
  "files/file-source.ts: patina check": ONLY_LISTS,
  "monitor/build-status.ts: patina upgrade":
    "patina status reports each process with an older Node",
  "monitor/gone-hosts.ts: patina hosts":
    "an edge that is gone is listed and does not block autostop",
  "monitor/status.ts: patina sync": "accept-loss ends the wait for a peer",
  "monitor/unapplied-config.ts: patina reload":
    "a reload or a restart applies the config's pending changes",
  "monitors/removal-watch.ts: patina collect": "an edge reports a hostname that its repair removed",
  "objects/guard-sweeper.ts: patina apps": "ends a conflict between two allow lists",
  "own-address/service.ts: patina init": "a signer that lose their addresses recover",
  "own-address/service.ts: patina join": "a signer that lose their addresses recover",
  "problems/setting-checks.ts: patina apps": "patina apps unset ends the problem of an access rule",
  "process/http3-steering.ts: patina upgrade": {
    untested: "the kernel would have to reject a steering program that it has accepted before",
  },
  "process/serving-status.ts: patina sync": "tells systemd that it waits for data",
  "quarantine/quarantine-store.ts: patina quarantine":
    "a newer version of the row ends its quarantine once",
  "recovery/collection-status.ts: patina collect": "patina collect enable starts a collection",
  "restricted/member-apps.ts: patina grants":
    "a site on an outbound-only host opens after one command",
  "restricted/missing-parts.ts: patina grants":
    "a site on an outbound-only host opens after one command",
  "signer/readmission.ts: patina join-token": "after a long shutdown the signer renews itself",
  "sites/site-objects.ts: patina certs": NEEDS_EDIT,
  "sites/stale-edits.ts: patina apply":
    "patina apply applies an edit that lacks a rule from the API",
  "sites/stale-edits.ts: patina apps":
    "the named command applies an edit that lacks a published rule",
  "sources/object-audit.ts: patina apply": "patina apply restores a site that the API has changed",
  "sources/source-handovers.ts: patina deploy": "only the old version serves until it is repeated",
  "supervisor/http3-sockets.ts: patina upgrade": "while another program has the UDP port",
  "sync/catch-up-log.ts: patina sync": "tells systemd that it waits for data",
};

test("every command that the status can name has a test, or a reason why it has none", () => {
  const conditions = CONDITION_CODES.filter((code) => ANY_COMMAND.test(CONDITIONS[code].remedy));
  const messages = readTree()
    .filter(({ path }) => isCode(path) && !isTestCode(path) && !NOT_STATUS.test(path))
    .filter(({ path, text }) => STATUS_SOURCES.test(path) || RAISES_CONDITION.test(text))
    .flatMap(({ path, text }) =>
      [...withoutComments(text, { strings: "keep" }).matchAll(PATINA_COMMAND)].map(
        ([command]) => `${path.split("/").at(-2)}/${basename(path)}: ${command}`,
      ),
    );
  expect(Object.keys(REMEDIES).toSorted()).toEqual(
    [...new Set([...conditions, ...messages])].toSorted(),
  );
});

test("every listed test exists", () => {
  const tests = readTree().filter(
    ({ path }) => path.endsWith(".test.ts") && path !== "tests/repository/remedies.test.ts",
  );
  const titles = Object.values(REMEDIES).filter((one) => typeof one === "string");
  const countOf = (title: string): number =>
    tests.filter(({ text }) => text.includes(title)).length;
  expect(titles.filter((title) => countOf(title) !== 1)).toEqual([]);
});

const ANY_COMMAND = /patina [a-z]|\{(?:restart|log)\}|`[a-z]+ [a-z][^`=]*`/;
/** A reference to the status itself is not a remedy. */
const PATINA_COMMAND = /\bpatina (?!status\b)[a-z][a-z-]*/g;
const RAISES_CONDITION = /\b(?:raise|set|list)Condition\(/;
/** The modules whose messages appear in the status without being conditions. */
const STATUS_SOURCES =
  /^proxy\/control\/(?:problem\.ts|sources\/|monitoring\/problems\/|hosts\/(?:addresses|uplink)\/)|^cli\/commands\/monitor\/|collection-status|signer\/readmission|http3-sockets/;
/** These modules print no status, or have "patina" in a label for a hash. */
const NOT_STATUS = /monitor\/(?:stalls|start-obstacles)\.ts$|(?:cluster-view|tls-acceptor)\.ts$/;
