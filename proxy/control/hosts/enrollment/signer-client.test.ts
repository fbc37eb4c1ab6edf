import { expect, test } from "vitest";
import { isUnconfirmed, rejectionError, trySigners } from "./signer-client.ts";
import { UNCONFIRMED_TEXT } from "./signer/token-revocations.ts";

test("trySigners contacts a signer once if both its name and its address are listed", async () => {
  const contacted: string[] = [];
  const attempt = (address: string): Promise<void> => {
    contacted.push(address);
    return Promise.reject(new Error("busy"));
  };
  const addresses = ["localhost:8790", "127.0.0.1:8790"];
  await expect(trySigners(addresses, attempt, {})).rejects.toThrow("busy");
  expect(contacted.filter((address) => address === "127.0.0.1:8790")).toHaveLength(1);
});

test.each([
  ["the code", true, { error: "any text", code: "unconfirmed" }],
  ["another code", false, { error: UNCONFIRMED_TEXT, code: "later" }],
  ["another message", false, { error: "the name is in use" }],
])("isUnconfirmed for a rejection with %s returns %s", async (_name, expected, body) => {
  const attempt = (address: string) =>
    Promise.reject(rejectionError(address, 425, JSON.stringify(body)));
  expect(await trySigners(["127.0.0.1:8790"], attempt, {}).catch(isUnconfirmed)).toBe(expected);
});
