import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import { describeMissing } from "./missing-parts.ts";

test("for a member that cannot approve, the remedy has a command for each part, with the rules first", () => {
  const wanted = {
    query: { app: "shop", settings: {}, hostnames: [{ id: "shop.test" }] },
    values: new Map([["ip_allow", ["10.0.0.1"]]]),
  };
  const differences = { isGranted: false, settings: [], hostnames: [], cost: 0 };
  const host = { host: "home", isOpen: false, canApprove: false };
  expect(describeMissing(wanted, differences, host)?.command?.split(" && ")).toEqual([
    `patina apps set --create shop 'ip_allow=["10.0.0.1"]'`,
    "patina hostnames add shop.test --app shop",
    "patina grants add --host home --app shop",
  ]);
});

test("a shell passes the values in the remedy to patina unchanged", () => {
  const secret = 'it\'s $(echo a) `echo b` \\ "c" !d\n\u202E';
  const wanted = {
    query: { app: "shop", settings: {}, hostnames: [] },
    values: new Map([["request_headers.x-secret", secret]]),
  };
  const differences = { isGranted: false, settings: [], hostnames: [], cost: 0 };
  const host = { host: "home", isOpen: false, canApprove: false };
  const script = String.raw`patina() { printf '%s\0' "$@"; }; ${describeMissing(wanted, differences, host)?.command}`;
  const assignment = execFileSync("sh", ["-c", script], { encoding: "utf8" }).split("\0")[4] ?? "";
  expect(JSON.parse(assignment.replace("request_headers=", ""))).toEqual({ "x-secret": secret });
});
