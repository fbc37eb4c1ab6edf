/** Tests that app settings made with a worker host's CLI or API apply to requests on an edge. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import { describe, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { isInstalled } from "../../peers/http2/real-clients.ts";

interface Hosts {
  readonly cluster: Cluster;
  readonly worker: TestHost;
  readonly edge: TestHost;
}

/** Declares the tests, which need a running cluster. */
export function describeAppSettings(hostsOf: () => Hosts): void {
  const apps = (...words: string[]) => patina(hostsOf().worker, "apps", ...words);
  const shown = async (id: string) => JSON.parse((await apps("show", id, "--json")).stdout);

  describe("patina apps", () => {
    test("a setting made on a worker host applies on an edge until it is unset", async () => {
      const { cluster, worker, edge } = hostsOf();
      await worker.publish("tuned.test", await cluster.startMachine("tuned"));
      const fields = { name: "Tuned", default_service: "web" };
      await worker.put("/v1/apps/tuned", { ...fields, settings: { via: true } });
      await edge.routes("tuned.test", "tuned");
      const plan = async () => (await edge.request("tuned.test")).headers["x-plan"];
      await apps(
        "set",
        "tuned",
        "Body-Timeout-Ms",
        "1h",
        "response_headers.X-Plan=a=b",
        "response_headers.Server=null",
      );
      await until("the header is added", async () => (await plan()) === "a=b");
      expect((await patina(edge, "explain", "tuned.test")).stdout).toMatch(
        /body_timeout_ms .*app.* 3600000/,
      );
      expect((await patina(edge, "apps", "set", "tuned", "via=off")).stderr).toContain(
        `owned by node ${worker.options.name}`,
      );
      await apps("unset", "tuned", "response_headers.x-plan", "body_timeout_ms");
      await until("the header is removed", async () => (await plan()) === undefined);
      const settings = { via: true, response_headers: { server: null } };
      expect(await shown("tuned")).toEqual(expect.objectContaining({ ...fields, settings }));
      expect((await apps("set", "tuned", "via=ON")).stdout).toBe("tuned: no change\n");
      expect((await apps()).stdout).toMatch(/tuned +Tuned .* via, response_headers/);
    });

    test("concurrent set commands all take effect, even for an app that has only a hostname", async () => {
      await hostsOf().worker.put("/v1/hostnames/bare.test", { app: "bare" });
      const words = [
        "via=no",
        "required_regions=FRA, ams",
        'excluded_regions=["syd"]',
        "queue_share=10%",
      ];
      await Promise.all(words.map((word) => apps("set", "bare", word)));
      expect((await shown("bare")).settings).toEqual({
        via: false,
        required_regions: ["fra", "ams"],
        excluded_regions: ["syd"],
        queue_share: 0.1,
      });
    });

    test.each(MISTAKES)("set explains why the argument %s is invalid", async (word, message) => {
      const { code, stderr } = await apps("set", "absent", word);
      expect(code).not.toBe(0);
      expect(stderr).toContain(message);
    });
  });

  test("the API rejects an invalid settings patch with 422", async () => {
    for (const body of [
      { settings: {} },
      { set: { via: 7 } },
      { set: { vai: null } },
      { unset: ["via.x"] },
      [],
    ]) {
      expect((await hostsOf().worker.api("PATCH", "/v1/apps/any", body)).status).toBe(422);
    }
  });

  test.skipIf(!isInstalled("curl"))(
    "the curl example in the app settings documentation works",
    async () => {
      await runExample(hostsOf().worker);
      expect((await shown("shop")).settings).toMatchObject({ body_bytes_max: 50_000_000 });
    },
  );
}

function patina(host: TestHost, ...words: string[]) {
  return callPatina([...words, "--config", host.configFile]);
}

async function runExample(host: TestHost): Promise<void> {
  const page = readFileSync(
    new URL("../../../docs/reference/app-settings.md", import.meta.url),
    "utf8",
  );
  const [example = ""] = /^curl -X PUT http:\/\/127\.0\.0\.1:8081\/[^`]*?\}'$/m.exec(page) ?? [];
  const script = example
    .replace("127.0.0.1:8081", host.apiAddress)
    .replace("$(sudo patina tokens admin)", (await patina(host, "tokens", "admin")).stdout.trim());
  await promisify(execFile)("sh", ["-c", `${script} --noproxy '*'`]);
}

const MISTAKES = [
  ["vai=on", 'unknown setting "vai"'],
  ["via", "via has no value"],
  ["via=maybe", "allowed: true or false"],
  ["required_regions=[fra]", "write a list as a,b"],
  ["request_headers.Host=x", "the proxy writes itself"],
  ["via=on", "absent was not found in apps"],
];
