import { DEFAULT_CIPHERS } from "node:tls";
import { expect, test } from "vitest";
import { listenerCiphers } from "./cipher-list.ts";

test("Node's list loses no cipher and gains none", () => {
  expect(listenerCiphers().split(":").toSorted()).toEqual(DEFAULT_CIPHERS.split(":").toSorted());
});

test("an operator's list keeps its order", () => {
  const given = "TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256";
  expect(listenerCiphers(given)).toBe(given);
});
