import { expect, test } from "vitest";
import { readRequest } from "./typed-request.ts";

test("readRequest converts a Unicode hostname with a port to Punycode", () => {
  expect(readRequest("https://Bücher.test:8443/", {}).host).toBe("xn--bcher-kva.test:8443");
});

test.each(["https://ada:pw@a.test/@b", "ada:p@w@a.test/@b", "a.test/@b"])(
  "readRequest finds the host and path of %s",
  (url) => {
    expect(readRequest(url, {})).toMatchObject({ host: "a.test", request: { target: "/@b" } });
  },
);

test.each([
  "https://u:hunter2/x@a.test/",
  "u:hunter2#x@a.test",
  "u:hunter2?@a.test",
  "htps://u:hunter2@a.test",
])("%s is rejected without quoting its password", (url) =>
  expect(() => readRequest(url, {})).toThrow(/^(?!.*hunter2).*port/),
);

test.each([":5432", "a.test:8443", "[::1]:80", "[::1]"])("%s is accepted as a host", (host) => {
  expect(readRequest(host, {}).host).toBe(host);
});
