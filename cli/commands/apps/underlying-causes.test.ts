/** Tests which fix `patina explain` names when a change has not reached the edge. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { Step } from "#proxy/control/monitoring/diagnosis/steps.ts";
import { recentReplacement, withUnderlyingCause } from "./underlying-causes.ts";

const problems = [
  "/etc/apps/a.yaml:28:5: app blog: settings.request_header: unknown",
  "b.yaml: machines/shop-1 was not published: service web: bakend.lan does not resolve",
].map((text) => ({ message: `The files source on w reports: ${text}` }));

test.each<[Step["step"], string, string | null, RegExp]>([
  ["route", "a.test", "shop", /bakend.lan/],
  ["hostname", "www.blog.test:8443", null, /request_header/],
  ["certificate", "a.test", "shop", /^reload/],
  ["route", "a.test", "web", /^usual$/],
  ["hostname", "other.test", null, /^usual$/],
  ["machine", "a.test", "shop", /^usual$/],
])("the fix of the step %s for %s (app %s) matches %s", (step, host, app, expected) => {
  const { remedy } = withUnderlyingCause(
    { step, result: "failed", message: "", remedy: "usual" },
    { host, app, problems, excluded: [] },
    { text: "reload", keys: ["proxy.tls.certificates"] },
  );
  expect(remedy).toMatch(expected);
});

test.each([
  [{ replacedAt: new Date(0) }, /replaced at 1970.*backup.*usual$/],
  [{ problems: [{ code: "edge-stale", message: "" }] }, /lack recent changes.*usual$/],
  [{ problems: [{ code: "edge-waiting", message: "" }] }, /lacks the cluster's data.*usual$/],
])("with %j, only the fix of a missing object matches %s", (facts, expected) => {
  const route = { host: "a.test", app: null, excluded: [], ...facts };
  const fixOf = (step: Step["step"]) =>
    withUnderlyingCause({ step, result: "failed", message: "", remedy: "usual" }, route, null)
      .remedy;
  expect(fixOf("hostname")).toMatch(expected);
  expect(fixOf("dns")).toBe("usual");
});

test("recentReplacement reports a replaced database for one day", () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-replaced-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const path = join(directory, "patina.db");
  expect(recentReplacement(path, Date.now())).toBeNull();
  writeFileSync(`${path}.before`, "");
  expect(recentReplacement(path, Date.now())).toBeInstanceOf(Date);
  expect(recentReplacement(path, Date.now() + 25 * 3_600_000)).toBeNull();
});
