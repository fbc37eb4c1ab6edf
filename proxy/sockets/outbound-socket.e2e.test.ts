/** The proxies in these tests respond by themselves, and connect to nothing. */
import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { connectOutbound, ignoredProxyWarning, proxyOf } from "./outbound-socket.ts";

const PLACE = { host: "edge.invalid", port: 8787 };

beforeEach(() => {
  for (const name of ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"])
    vi.stubEnv(name, undefined);
});
afterEach(() => void vi.unstubAllEnvs());

test("proxyOf prefers the environment to the recorded proxy", () => {
  expect(proxyOf(PLACE, "http://recorded.invalid")?.host).toBe("recorded.invalid");
  vi.stubEnv("HTTPS_PROXY", "current.invalid");
  expect(proxyOf(PLACE, "http://recorded.invalid")?.host).toBe("current.invalid");
  vi.stubEnv("NO_PROXY", PLACE.host);
  expect(proxyOf(PLACE, "http://recorded.invalid")).toBeNull();
});

test.each([
  ["socks5://proxy.invalid:1080", true],
  ["http://user:pass#word@proxy.invalid", true],
  ["proxy.invalid:3128", false],
  [undefined, false],
])("ignoredProxyWarning returns a warning for HTTPS_PROXY=%s: %s", (value, isIgnored) => {
  vi.stubEnv("HTTPS_PROXY", value);
  expect(ignoredProxyWarning() !== null).toBe(isIgnored);
});

test.each([
  ["HTTP/1.0 401 Unauthorized\r\n\r\n", "check the user name and password"],
  ["HTTP/1.1 403 Forbidden\r\n\r\n", "allow CONNECT to that port"],
  ["HTTP/1.1 407 No\r\n\r\n", "check the user name and password"],
  ["nonsense\r\n\r\n", "Parse Error"],
  [null, "no response"],
])(
  "connectOutbound closes the connection after the response %j, and reports it without the password",
  async (response, reason) => {
    const server = createServer().listen(0, "127.0.0.1");
    onTestFinished(() => void server.close());
    await once(server, "listening");
    const proxy = `http://user:hunter2@127.0.0.1:${(server.address() as AddressInfo).port}`;
    const limit = new AbortController();
    const result = connectOutbound(PLACE, { signal: limit.signal, proxy }).catch(String);
    const [client] = (await once(server, "connection")) as [Socket];
    expect(String(await once(client, "data"))).toMatch(/^CONNECT edge.invalid:8787 /);
    if (response === null) limit.abort();
    else client.write(response);
    await once(client, "close");
    expect(await result).toContain(reason);
    expect(await result).not.toContain("hunter2");
  },
);
