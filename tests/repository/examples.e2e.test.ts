/**
 * Runs the manual's examples against real Patina processes. Every page in docs/guides is included
 * automatically, and starts from the cluster that the first tutorial page leaves running.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { LIMIT_MS } from "../support/request-fixture.ts";
import { ExampleSession } from "./example-session.ts";
import { isInstalled } from "../peers/http2/real-clients.ts";
import { needs } from "../support/peer-tests.ts";
import { IS_FULL } from "../support/rounds.ts";
import { ROOT } from "../support/source-tree.ts";

const TUTORIAL = "docs/getting-started/first-edge.md";
/** Pages that start from an empty directory. */
const STANDALONE_PAGES = [
  "README.md",
  "docs/getting-started/quick-start.md",
  "docs/getting-started/three-hosts.md",
  "docs/operations/joining.md",
  "docs/guides/proxy-command.md",
  "docs/guides/restricted-hosts.md",
  "docs/guides/sites.md",
];
const PAGES = [
  ...readdirSync(join(ROOT, "docs/guides"))
    // docker.e2e.test.ts runs the page that needs a Docker engine.
    .filter((name) => name !== "from-traefik-and-caddy.md")
    // custom-domains.e2e.test.ts runs the page that needs a CA and a DNS server.
    .filter((name) => name !== "custom-domains.md")
    // These pages continue from other tutorials, and have their own tests below.
    .filter((name) => name !== "hosting-platform.md" && name !== "load-testing.md")
    // This page has no examples.
    .filter((name) => name !== "relay.md")
    .map((name) => `docs/guides/${name}`)
    .filter((page) => !STANDALONE_PAGES.includes(page)),
  "docs/operations/certificates.md",
  "docs/operations/upgrades.md",
  "docs/reference/api.md",
  "docs/reference/sql-schema.md",
];
/** Each page needs its own cluster, so `npm test` runs these and `npm run test:full` runs all. */
const QUICK_PAGES = new Set([
  "README.md",
  "docs/getting-started/three-hosts.md",
  "docs/guides/deploy.md",
  "docs/guides/pipeline.md",
  "docs/reference/api.md",
]);
/** Pages that continue from another guide. */
const PREVIOUS_PAGES = new Map([["docs/guides/client-certificates.md", "docs/guides/https.md"]]);
const GLOBAL_COMMAND = /patina --global [^`\n]+/g;
const hasTools = isInstalled("curl") && isInstalled("openssl");
const options = { timeout: 3 * LIMIT_MS };

for (const page of STANDALONE_PAGES) {
  test.runIf(hasTools && (IS_FULL || QUICK_PAGES.has(page)))(
    `the examples in ${page} work (needs curl and openssl)`,
    options,
    async () => {
      await using session = new ExampleSession();
      await expect(session.runPage(page)).resolves.toBeUndefined();
    },
  );
}

for (const page of PAGES) {
  test.runIf(hasTools && (IS_FULL || QUICK_PAGES.has(page)))(
    `the examples in ${page} work (needs curl and openssl)`,
    options,
    async () => {
      await using session = new ExampleSession();
      await session.runPage(TUTORIAL);
      const previous = PREVIOUS_PAGES.get(page);
      if (previous !== undefined) await session.runPage(previous);
      await expect(session.runPage(page)).resolves.toBeUndefined();
    },
  );
}

test.runIf(hasTools)(
  "the examples in docs/guides/hosting-platform.md work (needs curl and openssl)",
  options,
  async () => {
    await using session = new ExampleSession();
    await session.runPage("docs/getting-started/three-hosts.md");
    await expect(session.runPage("docs/guides/hosting-platform.md")).resolves.toBeUndefined();
  },
);

test(
  "the examples in docs/guides/load-testing.md load an edge from patina init without an error",
  { ...options, ...needs("nghttp2") },
  async () => {
    await using session = new ExampleSession();
    // The page reads the default metrics port, which the session replaces with a free one.
    await session.setVariable("127.0.0.1", "PATINA__TELEMETRY__PROMETHEUS__ADDR", "127.0.0.1:9090");
    await session.runPage("docs/getting-started/quick-start.md");
    await expect(session.runPage("docs/guides/load-testing.md")).resolves.toBeUndefined();
  },
);

test.runIf(hasTools)(
  "the steps in docs/operations/backup.md recover a cluster that has lost every disk (needs curl and openssl)",
  { timeout: 6 * LIMIT_MS },
  async () => {
    const [edge, worker, other] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
    await using session = new ExampleSession();
    await session.runPage("docs/getting-started/three-hosts.md");
    // No site file has this hostname, so it can only come back from the checkpoint.
    await session.runOn(edge, "patina hostnames add stored.test --app hello.test");
    await session.runOn(edge, "patina hosts remove edge-2");
    const tokenOf = (host: string) => session.runOn(host, "grep bearer-token patina.toml");
    const tokens = [await tokenOf(edge), await tokenOf(worker)];
    await session.runPage("docs/operations/backup.md", {
      "## Recover from the loss of every disk": async () => {
        await session.loseDisks(edge, worker, other);
        await session.runOn(worker, "patina respond hello --listen 127.0.0.1:3000 &");
        // As written, the page waits twice for two minutes.
        if (!IS_FULL) await session.setVariable(edge, "PATINA__SIGNER__NAME_GRACE_MS", "1s");
      },
    });
    const request = `curl -H 'Host: stored.test' http://${edge}:8080/`;
    expect(await session.runOn(edge, request)).toContain("hello");
    expect(await session.runOn(edge, "patina hosts list")).toMatch(/^edge-2 .* removed$/m);
    expect([await tokenOf(edge), await tokenOf(worker)]).toEqual(tokens);
    await session.runOn(worker, "patina tls renew");
  },
);

test.runIf(hasTools && IS_FULL)(
  "the steps in docs/operations/backup.md keep the internal CA of a cluster per region (needs curl and openssl)",
  { timeout: 6 * LIMIT_MS },
  async () => {
    const [page, edge, worker] = ["docs/operations/backup.md", "192.0.2.1", "192.0.2.2"];
    await using session = new ExampleSession();
    const repeat = (host: string, command: string) =>
      session.runOn(host, `for _ in $(seq 100); do ${command} && exit; sleep 0.5; done; exit 1`);
    const init = `patina init --cluster-per-region --region ams --name edge-1 --addr ${edge}`;
    const [token] = /patina1_[\w-]+/.exec(await session.runOn(edge, `${init}; patina run &`))!;
    const respond = "patina respond hello --listen 127.0.0.1:3000 &";
    const sites = [
      "{hostnames: hello.test, backends: 127.0.0.1:3000}",
      "{hostnames: nas.internal, backends: 127.0.0.1:3000, tls: internal}",
    ];
    await session.runOn(worker, `patina join ${token} --name worker-1 --addr ${worker}`);
    await session.runOn(worker, `echo 'sites: [${sites.join(", ")}]' >sites/a.yaml`);
    await session.runOn(worker, `patina agent & ${respond}`);
    await repeat(edge, "patina certs root >/mnt/root.pem");
    const request = `curl --cacert /mnt/root.pem --connect-to ::${edge}:8443 https://nas.internal/`;
    await repeat(edge, request);
    // The page's other commands are for one cluster, and it adds these to them.
    const [backup, restore, accept] = readFileSync(join(ROOT, page), "utf8").match(GLOBAL_COMMAND)!;
    await session.runPage(page, {
      "## Recover from the loss of every disk": async () => {
        await session.runOn(edge, backup);
        await session.loseDisks(edge, worker);
        await session.runOn(worker, respond);
        await session.setVariable(edge, "PATINA__SIGNER__NAME_GRACE_MS", "1s");
      },
      "2. Start it.": async () => void (await session.runOn(edge, restore!)),
      "5. Check a site.": async () => void (await repeat(edge, accept!)),
    });
    expect(await repeat(edge, request)).toContain("hello");
  },
);
