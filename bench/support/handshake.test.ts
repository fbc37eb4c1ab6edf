import { expect, test } from "vitest";
import { describeHandshakes } from "./handshake.ts";

test("describeHandshakes names the proxies only if their key exchanges differ", () => {
  const exchanges = new Map([
    ["Patina", "X25519MLKEM768"],
    ["nginx", "X25519MLKEM768"],
  ]);
  expect(describeHandshakes(exchanges)).toMatch(/ The key exchange is X25519MLKEM768\.$/);
  expect(describeHandshakes(exchanges.set("HAProxy", "X25519"))).toMatch(
    / is X25519MLKEM768 with Patina and nginx, and X25519 with HAProxy\.$/,
  );
});
