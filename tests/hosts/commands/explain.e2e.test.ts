/** Compares `patina explain` and `GET /v1/explain` with real requests to the sites of a running edge. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { callPatina } from "../../support/command-fixture.ts";
import { EXPLAINED_CASES, ExplainedSites } from "../../support/explained-sites.ts";

let sites: ExplainedSites;

beforeAll(async () => {
  sites = await ExplainedSites.start();
}, 180_000);

afterAll(() => sites.cluster.close());

test.each(EXPLAINED_CASES)(
  "explain ends with the result of a real request for $title",
  async ({ url, real, result, wrong }) => {
    expect(await sites.visit(url)).toBe(real);
    const stdout = await explain(url);
    expect(stdout.trimEnd().split("\n").at(-1)).toMatch(
      new RegExp(`^result: the ${result.source}`),
    );
    expect(stdout).not.toMatch(wrong);
    const { text } = await sites.edge.api("GET", `/v1/explain?url=${url}`);
    expect(JSON.parse(text)).toMatchObject({ outcome: { summary: expect.stringMatching(result) } });
  },
);

test("explain shows a certificate's failure for its own hostname, and not for the app's others", async () => {
  const failure = "The hostname nas.office.org has no certificate";
  for (const [host, isShown] of [
    ["nas.office.org", true],
    ["nas.lan", false],
  ] as const) {
    const { text } = await sites.edge.api("GET", `/v1/explain?url=https://${host}/`);
    const texts = [text, await explain(`https://${host}/`)];
    expect(texts.map((one) => one.includes(failure))).toEqual([isShown, isShown]);
  }
});

test("explain follows a request with credentials, without checking or printing them", async () => {
  const stdout = await explain("http://ada:wrong-password@moved.test/");
  expect(stdout).toMatch(/depends on:\n +password .*\nresult: the edge responds with 302\n$/);
  expect(stdout).not.toContain("wrong-password");
});

test("explain asks for the client's address if the result depends on it", async () => {
  expect(await explain("http://office.test/")).toMatch(/client address .*--client\nresult: /);
  const admitted = await explain("http://office.test/", "--client", "10.1.2.3");
  expect(admitted).toMatch(/allows 10\.1\.2\.3[^]*\nresult: the edge forwards/);
  expect(admitted).not.toContain("depends on");
});

test("the JSON keeps the steps, the machines and the rule of a request that a filter rejects", async () => {
  expect(JSON.parse(await explain("http://locked.test/", "--json"))).toMatchObject({
    app: "locked.test",
    candidates: [{ band: "belowSoft" }],
    steps: expect.arrayContaining([expect.objectContaining({ step: "access", result: "note" })]),
    plan: { outcome: { status: 401 }, target: "/", destinations: [{ share: 1 }] },
  });
  const { text } = await sites.edge.api("GET", "/v1/explain?url=http://moved.test/");
  expect(JSON.parse(text)).toMatchObject({ rule: { index: 0 }, response: { status: 401 } });
});

async function explain(...words: string[]): Promise<string> {
  const { stdout, stderr } = await callPatina([
    "explain",
    ...words,
    "--config",
    sites.edge.configFile,
  ]);
  expect(stderr).toBe("");
  return stdout;
}
