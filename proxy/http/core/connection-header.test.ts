import { expect, test } from "vitest";
import { DONE } from "./header-lines.ts";
import { RequestHead } from "./request-head.ts";

test.each([
  [["websocket"], true],
  [["SPDY/3.1", "websocket"], true],
  [["http-tunnel"], true],
  [["h2c", "websocket"], false],
  [["websocket", "H2C"], false],
  [["h2c", ""], false],
  [["websocket h2c"], false],
  [["h2c-14"], false],
  [["websocket,h2"], false],
  [["HTTP/2.0"], false],
  [["TLS/1.2", "websocket"], false],
])("a request with the Upgrade lines %j is forwarded as an upgrade: %s", (values, isUpgrade) => {
  const head = new RequestHead({ headBytesMax: 1_024, targetBytesMax: 64, headerLinesMax: 10 });
  const isUpgradeWith = (offered: readonly string[]): boolean => {
    const lines = offered.map((value) => `Upgrade: ${value}\r\n`).join("");
    const bytes = Buffer.from(`GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\n${lines}\r\n`);
    head.reset();
    expect(head.parse(bytes, 0, bytes.length)).toBe(DONE);
    return head.connection.isUpgrade;
  };
  expect([isUpgradeWith(values), isUpgradeWith(["websocket"])]).toEqual([isUpgrade, true]);
});
