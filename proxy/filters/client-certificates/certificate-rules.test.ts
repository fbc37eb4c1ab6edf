/** Tests how the `client_certificates` setting is read and stored. */
import { expect, test } from "vitest";
import { makeCustomCertificate } from "../../testing/custom-certificates.ts";
import { APP_SETTINGS } from "../settings.ts";
import { certificateRules, Requirements } from "./certificate-rules.ts";

const { pem, keyPem } = await makeCustomCertificate({ subject: "CN=Root", caDepth: 1 });

test.each([
  ["Windows line endings", `\uFEFF${pem.replaceAll("\n", "\r\n")}`],
  ["a description before it", `subject=CN = Root\nBag Attributes\n${pem}\n\n`],
  ["indentation", pem.replaceAll(/^/gm, "    ")],
  ["no line breaks", pem.replaceAll("\n", "")],
  ["a repeated certificate", pem + pem],
])("a bundle with %s is stored like the plain certificate", (_name, written) => {
  expect(certificateRules.read(written)).toEqual([{ ca: pem }]);
});

test.each([
  ["a private key", pem + keyPem, "remove the private key"],
  ["a key in a misspelled rule", [[keyPem]], "an object with the keys"],
  ["a damaged certificate", pem.replace(/\n.{20}/, "\n"), "certificate 1 is damaged"],
  ["text that is not PEM", "ca.pem", "CA certificates in PEM"],
  ["no rules", [], "at least one rule"],
  ["two rules for every hostname", [{ ca: pem }, { ca: pem }], "at most one rule without"],
  ["an empty list of hostnames", { ca: pem, hostnames: [] }, "at least one hostname"],
  ["a URL as a hostname", { ca: pem, hostnames: "https://a.test" }, "a hostname or a wildcard"],
  ["too many certificates", pem.repeat(33), "at most 32 CA certificates"],
  ["too much text", pem + " ".repeat(65_536), "65536 characters"],
])("a setting with %s is rejected without quoting any PEM", (_name, written, allowed) => {
  const { problems } = APP_SETTINGS.read({ client_certificates: written });
  expect(problems).toMatchObject([{ allowed: expect.stringContaining(allowed) }]);
  expect(JSON.stringify(problems)).not.toContain("BEGIN");
});

test("an app with client certificates is stored in a form that edges of 0.1 do not serve", () => {
  const { settings } = APP_SETTINGS.read({ client_certificates: { ca: pem, optional: true } });
  const column = JSON.parse(APP_SETTINGS.toColumn(settings) ?? "");
  expect(column.required_regions).toEqual(["needs:client_certificates"]);
});

test("a CA that is commented out is not trusted", async () => {
  const retired = await makeCustomCertificate({ subject: "CN=Retired", caDepth: 1 });
  expect(certificateRules.read(pem + retired.pem.replaceAll(/^/gm, "# "))).toEqual([{ ca: pem }]);
});

test("a CA that several rules share counts once toward the limit of 32", async () => {
  const made = await Promise.all(
    Array.from({ length: 32 }, (_, at) =>
      makeCustomCertificate({ subject: `CN=${at}`, caDepth: 1 }),
    ),
  );
  const ca = made.map((one) => one.pem).join("");
  const rules = Array.from({ length: 16 }, (_, at) => ({ hostnames: [`${at}.test`], ca }));
  expect(certificateRules.read(rules)).toEqual(rules);
  expect(certificateRules.locate?.([rules[0], { ca: pem }])).toMatchObject({
    allowed: expect.stringContaining("at most 32"),
  });
});

test("an international hostname is stored in Punycode, as clients send it", () => {
  const rules = certificateRules.read({ ca: pem, hostnames: ["Bücher.test", "*.bücher.test."] });
  expect(rules?.[0]?.hostnames).toEqual(["xn--bcher-kva.test", "*.xn--bcher-kva.test"]);
});

test("a rule for a deep wildcard covers every depth, and a more specific rule overrides it", () => {
  const rules = certificateRules.read([
    { ca: pem, hostnames: ["**.x.test"] },
    { ca: pem, hostnames: ["*.open.x.test"], optional: true },
  ]);
  const requirements = new Requirements(rules ?? []);
  const hosts = ["a.x.test", ".x.test", "a!.x.test", "a.b.open.x.test.", "b.open.x.test", "x.test"];
  const found = hosts.map((host) => requirements.of(host)?.isOptional);
  expect(found).toEqual([false, false, false, false, true, undefined]);
});
