import { expect, test } from "vitest";
import { configFile } from "../config/config.ts";
import { accessWarnings, listenersOf, type ListenerAccess } from "./listener-access.ts";

const FILES = { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem" };
const CLIENT = { cert_file: "client.pem", key_file: "client.key" };

test("with a minimal config, only the HTTP and gossip listeners are reachable from the network", () => {
  const config = configFile.parse({ gossip: { tls: FILES } });
  expect(linesOf(listenersOf({ config, mode: "edge", stateFolder: "/state" }))).toEqual([
    "http 0.0.0.0:8080 | HTTP | the network | nothing | send requests to the machines",
    "api 127.0.0.1:8081 | HTTP | this host | token | read and write every row",
    "gossip [::]:8787 | QUIC (UDP) | the network | nothing | join the cluster, read and write every row",
    "metrics 127.0.0.1:9090 | HTTP | this host | nothing | read metrics and health",
    "admin /state/admin.sock | Unix socket | this host | file mode 0600" +
      " | change schema, cluster and quarantine",
  ]);
  expect(accessWarnings(config)).toEqual([]);
});

test("HTTP/3 is listed as a UDP listener, with a warning if a load balancer uses the PROXY protocol", () => {
  const tls = { addr: "0.0.0.0:443", certificates: [CLIENT] };
  const proxy = { http3: true, tls, proxy_protocol_from: ["10.0.0.0/8"] };
  const config = configFile.parse({ gossip: { tls: FILES }, proxy });
  expect(linesOf(listenersOf({ config, mode: "edge", stateFolder: "/state" }))).toContain(
    "http3 0.0.0.0:443 | HTTP/3 (UDP) | the network | nothing | send requests to the machines",
  );
  expect(accessWarnings(config)).toEqual([expect.stringContaining("UDP has no PROXY protocol")]);
});

test.each([
  ["without an HTTPS address", {}],
  ["on the gossip port", { addr: "0.0.0.0:8787", certificates: [CLIENT] }],
])("a config with HTTP/3 %s is rejected", (_name, tls) => {
  const parse = (http3: boolean) =>
    configFile.safeParse({ gossip: { tls: FILES }, proxy: { http3, tls } });
  expect(parse(false).error).toBeUndefined();
  expect(parse(true).error?.issues).toMatchObject([{ path: ["proxy", "tls", "addr"] }]);
});

test("with a full config, every listener is listed with its protection", () => {
  const config = configFile.parse({
    admin: { path: "/run/patina.sock" },
    api: {
      addr: ["127.0.0.1:1", "[2001:db8::1]:1", "api.example:1"],
      tls: CLIENT,
      authz: { "bearer-token": "secret" },
    },
    gossip: { addr: "192.0.2.1:2", tls: { ...FILES, client: CLIENT, verify_actor: true } },
    proxy: {
      http: "[::1]:3",
      tls: { addr: "0.0.0.0:4", certificates: [CLIENT], redirect_http: true },
    },
    telemetry: { prometheus: { addr: "[::]:5" } },
  });
  const source = { config, stateFolder: "/state", inherited: ["https"] };
  const both = [
    "api 127.0.0.1:1 | HTTPS | this host | token | read and write every row",
    "api [2001:db8::1]:1 | HTTPS | the network | token | read and write every row",
    "api api.example:1 | HTTPS | the network | token | read and write every row",
    "gossip 192.0.2.1:2 | QUIC (UDP) | the network | client certificates, one per replica" +
      " | join the cluster, read and write every row",
    "uplink 192.0.2.1:2 | TLS (TCP) | the network | client certificates | publish granted machines",
    "metrics [::]:5 | HTTP | the network | nothing | read metrics and health",
    "admin /run/patina.sock | Unix socket | this host | file mode 0600" +
      " | change schema, cluster and quarantine",
  ];
  expect(linesOf(listenersOf({ ...source, mode: "edge" }))).toEqual([
    "http [::1]:3 | HTTP | this host | nothing | be redirected to HTTPS",
    "https passed by the service manager | HTTPS | set by the socket unit | nothing" +
      " | send requests to the machines",
    ...both,
  ]);
  expect(linesOf(listenersOf({ ...source, mode: "agent" }))).toEqual(both);
  expect(accessWarnings(config)).toEqual([]);
});

test("accessWarnings reports a client address header without trusted proxies", () => {
  const proxy = { client_address_header: "X-Real-IP" };
  expect(accessWarnings(configFile.parse({ gossip: { plaintext: true }, proxy }))).toEqual([
    expect.stringMatching(/^proxy\.client_address_header: the header is ignored/),
  ]);
});

test("accessWarnings reports settings that allow more access than they appear to", () => {
  const config = configFile.parse({
    api: { addr: ["127.0.0.1:1", "0.0.0.0:1"], authz: { "bearer-token": "secret" } },
    gossip: { plaintext: true },
    proxy: { trusted_proxies: ["192.0.2.1", "0.0.0.0/0"], proxy_protocol_from: ["::/0"] },
    watchdog: { allow_fault_injection: true },
    fault: { enabled: true, stall_path: "/stall" },
  });
  const api = { allowed_hosts: ["*"], authz: { required: false } };
  const open = configFile.parse({ api, gossip: { plaintext: true } });
  expect(listenersOf({ config: open, mode: "agent", stateFolder: "/state" })).toContainEqual(
    expect.objectContaining({ name: "api", protectedBy: "nothing" }),
  );
  expect(accessWarnings(open)).toEqual([
    expect.stringMatching(/^api\.allowed_hosts: \* lets any web page use the API/),
  ]);
  expect(accessWarnings(config)).toEqual([
    expect.stringMatching(/^api\.addr: the token for 0\.0\.0\.0:1 is sent in plain text/),
    expect.stringMatching(/^proxy\.trusted_proxies: 0\.0\.0\.0\/0 matches every address/),
    expect.stringMatching(/^proxy\.proxy_protocol_from: ::\/0 matches every address/),
    expect.stringMatching(/^fault\.stall_path: any client may stall/),
  ]);
});

function linesOf(listeners: readonly ListenerAccess[]): string[] {
  return listeners.map(({ name, address, protocol, reachedFrom, protectedBy, allows }) =>
    [`${name} ${address}`, protocol, reachedFrom, protectedBy, allows].join(" | "),
  );
}
