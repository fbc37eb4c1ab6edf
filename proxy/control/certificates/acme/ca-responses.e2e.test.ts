/** Tests orders against the responses in which real CAs differ from Pebble. */
import type { ServerResponse } from "node:http";
import { expect, onTestFinished, test, vi } from "vitest";
import { HOUR_MS } from "#base/text/duration.ts";
import { DemoCa } from "#cli/demo/demo-ca.ts";
import { certificateBackendOf } from "../../../certificates/certificate-backend.ts";
import { useIssuers } from "./issuer-fixture.ts";

const { ports, issuerWith } = useIssuers();
const SHOP = "shop.test";
const TYPE = "urn:ietf:params:acme:error:";
const UNPAUSE = `https://portal.ca.test/sfe/v1/unpause?jwt=${"SECRET".repeat(100)}`;
const PAUSED = `Your account is temporarily prevented from requesting certificates for ${SHOP} and possibly others. Please visit: ${UNPAUSE}`;

const REVOKED = 'Unable to validate JWS :: Account is not valid, has status "revoked"';

interface Reply {
  readonly status?: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body: unknown;
}

/** Starts a CA and an issuer. `reply` returns a response that replaces the CA's, or null. */
async function start(reply: (path: string, ca: DemoCa) => Reply | null, keys = {}) {
  const ca = await DemoCa.start({ port: 0, validationPort: ports.httpPort });
  onTestFinished(() => ca[Symbol.asyncDispose]());
  const paths: string[] = [];
  ca.intercept = (path: string, response: ServerResponse) => {
    paths.push(path);
    const found = reply(path, ca);
    if (found === null) return false;
    const headers = { "replay-nonce": "nonce", ...found.headers };
    response.writeHead(found.status ?? 200, headers).end(JSON.stringify(found.body));
    return true;
  };
  return { ca, paths, ...issuerWith({ directory: ca.directoryUrl, ...keys }) };
}

/** Returns the first order's authorization with other members in its challenge. */
function authorization(ca: DemoCa, status: string, challenge: object): object {
  const url = new URL("/challenge/0", ca.directoryUrl).href;
  return {
    status,
    challenges: [{ type: "http-01", url, token: ca.orders[0]?.token, ...challenge }],
  };
}

/** Starts a CA whose authorization changes as given, once the validation has been requested. */
function afterValidation(status: string, challenge: object, keys = {}) {
  let hasStarted = false;
  return start((path, ca) => {
    if (path === "/challenge/0") return ((hasStarted = true), { body: {} });
    if (path !== "/authorization/0" || !hasStarted) return null;
    return { body: authorization(ca, status, challenge) };
  }, keys);
}

test.each([
  [
    "Boulder",
    429,
    "rateLimited",
    "too many new orders (300) from this account",
    "new-orders",
    false,
  ],
  [
    "Boulder",
    429,
    "rateLimited",
    'too many failed authorizations (5) for "shop.test"',
    "hostname-at-ca",
    false,
  ],
  ["Boulder", 429, "rateLimited", PAUSED.slice(0, 80), "hostname-at-ca", false],
  ["Boulder", 503, "rateLimited", "Service busy; retry later.", "ca", true],
  ["Boulder", 500, "serverInternal", "Error creating new order", "hostname-at-ca", true],
  [
    "Boulder",
    403,
    "unauthorized",
    'Unable to validate JWS :: Account is not valid, has status "revoked"',
    "ca",
    false,
  ],
  ["Boulder", 400, "invalidProfile", "unknown profile", "ca", false],
  ["RFC 8555", 403, "userActionRequired", "Terms of service have changed", "ca", false],
  [
    "a customer's server",
    403,
    "unauthorized",
    'Invalid response: "account is not valid"',
    "hostname-at-ca",
    false,
  ],
])(
  "the error of %s with %i %s %j has the scope %s",
  async (_, status, type, detail, scope, isOutage) => {
    const body = { type: TYPE + type, detail };
    const { order } = await start((path) => (path === "/new-order" ? { status, body } : null));
    expect(await order(SHOP)).toMatchObject({ scope, isOutage, order: "none" });
  },
);

test("Google's request quota pauses the CA for the time in the text, and retains the order", async () => {
  const detail =
    "'project@gcp.test' is over quota (30 requests in 60 seconds) for the given ACME resource:" +
    " challenge. Try again in 42.4765s.";
  const reply = { status: 429, body: { type: `${TYPE}rateLimited`, detail } };
  const { order } = await start((path) => (path === "/challenge/0" ? reply : null));
  expect(await order(SHOP)).toMatchObject({
    scope: "ca",
    retryAfterMs: 42_477,
    order: "resumable",
    reason: expect.not.stringContaining("project@"),
  });
});

test("a rate limit without a known text on the download is retried within the attempt", async () => {
  const replies = [{ status: 429, body: { type: `${TYPE}rateLimited`, detail: "Slow down" } }];
  const { order, ca } = await start((path) => (path === "/certificate/0" && replies.pop()) || null);
  expect([await order(SHOP), ca.orders.length, replies]).toEqual([{ kind: "issued" }, 1, []]);
});

test.each([[{}], [null], [{ detail: "no route" }], [{ type: null }], ["failed"]])(
  "an invalid challenge with the error %j is a failed validation",
  async (error) => {
    const { order } = await afterValidation("invalid", { status: "invalid", error });
    expect(await order(SHOP)).toMatchObject({
      scope: "hostname",
      order: "spent",
      reason: expect.stringMatching(/^http-01 failed: invalid: /),
    });
  },
);

test("an internal error of the CA during validation is an outage, and needs a new order", async () => {
  const error = { type: `${TYPE}serverInternal`, detail: "Could not communicate with VA" };
  const { order, ca } = await afterValidation("invalid", { status: "invalid", error });
  expect(await order(SHOP)).toMatchObject({
    scope: "hostname-at-ca",
    isOutage: true,
    order: "spent",
  });
  expect(ca.orders).toHaveLength(1);
});

test("an order that fails with an internal error during issuance is an outage", async () => {
  const body = { status: "invalid", error: { type: `${TYPE}serverInternal`, detail: "no SCTs" } };
  const { order } = await start((path) => (path === "/finalize/0" ? { body } : null));
  expect(await order(SHOP)).toMatchObject({ isOutage: true, order: "spent" });
});

test("a challenge that stays pending with an error, as step-ca's does, is requested three times", async () => {
  const challenge = { status: "pending", error: { type: `${TYPE}connection`, detail: "refused" } };
  const { order, paths } = await afterValidation("pending", challenge, { timeout_ms: 3_000 });
  expect(await order(SHOP)).toMatchObject({
    scope: "hostname",
    reason: "http-01 failed: connection: refused",
  });
  expect(paths.filter((path) => path === "/challenge/0")).toHaveLength(3);
});

test("a Retry-After of one day on a pending authorization does not end the polling", async () => {
  let polls = 0;
  const { order } = await start(
    (path, ca) => {
      if (path !== "/authorization/0" || (polls += 1) !== 2) return null;
      const body = authorization(ca, "pending", { status: "processing", error: {} });
      return { body, headers: { "retry-after": "86400" } };
    },
    { timeout_ms: 2_000 },
  );
  expect([await order(SHOP), polls]).toEqual([{ kind: "issued" }, 3]);
});

test("a validation that fails during an outage is reported when the order resumes", async () => {
  let isDown = true;
  const { order, ca } = await start((path) =>
    isDown && path === "/challenge/0" ? { status: 502, body: "" } : null,
  );
  expect(await order(SHOP)).toMatchObject({ order: "resumable" });
  isDown = false;
  Object.assign(ca.orders[0] ?? {}, {
    status: "invalid",
    error: { type: "dns", detail: "NXDOMAIN" },
  });
  expect(await order(SHOP)).toMatchObject({ scope: "hostname", cause: "dns", order: "spent" });
});

test("an order that is briefly ready again after finalization is not finalized twice", async () => {
  let polls = 0;
  const { order, paths, ca } = await start((path) =>
    path === "/order/0" && ca.orders[0]?.status === "valid" && (polls += 1) === 1
      ? { body: { status: "ready", certificate: null } }
      : null,
  );
  const respond = ca.intercept;
  ca.intercept = (path, response) => {
    // The CA issues the certificate, but its response has the earlier status.
    const end = response.end.bind(response);
    if (path === "/finalize/0") response.end = () => end('{"status":"processing"}');
    return respond(path, response);
  };
  expect([await order(SHOP), polls]).toEqual([{ kind: "issued" }, 2]);
  expect(paths.filter((path) => path === "/finalize/0")).toHaveLength(1);
});

test.each([
  ["accountDoesNotExist", "Account not found", true],
  [
    "unauthorized",
    'Unable to validate JWS :: Account is not valid, has status "deactivated"',
    false,
  ],
  ["unauthorized", REVOKED, false],
  ["unauthorized", "Account has been deactivated", false],
])("after %s (%s), the account is registered again", async (type, detail, isSameKey) => {
  const replies = [{ status: 400, body: { type: TYPE + type, detail } }];
  const { order, store, ca } = await start(
    (path) => (path === "/new-order" && replies.pop()) || null,
  );
  expect(await order(SHOP)).toMatchObject({ scope: "ca" });
  const before = await store.getAccount(ca.directoryUrl);
  expect(await order(SHOP)).toEqual({ kind: "issued" });
  expect((await store.getAccount(ca.directoryUrl))?.key === before?.key).toBe(isSameKey);
});

test.each([
  ["is rejected too", { status: 401, body: { type: `${TYPE}unauthorized` } }, true],
  ["shows that it is revoked", { body: { status: "revoked" } }, true],
  ["shows that it is valid", { body: { status: "valid" } }, false],
  ["fails", { status: 500, body: {} }, false],
])(
  "after an unexplained 401, reading the account decides whether to replace it: the request %s",
  async (_, reply, isReplaced) => {
    const replies = [{ status: 401, body: { type: `${TYPE}unauthorized`, detail: "Not allowed" } }];
    const { order, store, ca } = await start((path) =>
      path.startsWith("/account/") ? reply : (path === "/new-order" && replies.pop()) || null,
    );
    expect(await order(SHOP)).toMatchObject({ scope: isReplaced ? "ca" : "hostname-at-ca" });
    const before = await store.getAccount(ca.directoryUrl);
    expect(await order(SHOP)).toEqual({ kind: "issued" });
    expect((await store.getAccount(ca.directoryUrl))?.key !== before?.key).toBe(isReplaced);
  },
);

test.each([
  ["An account with the provided public key exists but is deactivated", true],
  ["The external account binding has been revoked", false],
])("a key whose registration fails with %j is replaced: %s", async (detail, isReplaced) => {
  const replies = [{ status: 403, body: { type: `${TYPE}unauthorized`, detail } }];
  const { order, store, ca } = await start(
    (path) => (path === "/account" && replies.pop()) || null,
  );
  expect(await order(SHOP)).toMatchObject({ scope: "ca" });
  const before = await store.getAccount(ca.directoryUrl);
  expect(await order(SHOP)).toEqual({ kind: "issued" });
  expect((await store.getAccount(ca.directoryUrl))?.key !== before?.key).toBe(isReplaced);
});

test("a CA that revokes every account gets one new account an hour from all edges together", async () => {
  const revoked = { status: 403, body: { type: `${TYPE}unauthorized`, detail: REVOKED } };
  const first = await start((path) => (path === "/new-order" ? revoked : null));
  const second = issuerWith({ directory: first.ca.directoryUrl });
  second.store.getAccount = (url) => first.store.getAccount(url);
  second.store.putAccount = (url, account) => first.store.putAccount(url, account);
  const fail = async () => {
    for (const edge of [first, second, first, second])
      await Promise.all(["a.test", "b.test"].map((hostname) => edge.order(hostname)));
    return {
      accounts: first.paths.filter((path) => path === "/account").length,
      writes: first.writes.length,
    };
  };
  // Each account is stored before and after its registration.
  expect([await fail(), await fail()]).toEqual([
    { accounts: 2, writes: 4 },
    { accounts: 2, writes: 4 },
  ]);
  expect(
    [...first.logged, ...second.logged].filter((line) => line.includes("acme-account-replaced")),
  ).toHaveLength(1);
  vi.useFakeTimers({ toFake: ["Date"], now: Date.now() + HOUR_MS });
  onTestFinished(() => void vi.useRealTimers());
  expect(await fail()).toEqual({ accounts: 3, writes: 6 });
});

test.each([
  ["/new-order", 429, { type: `${TYPE}rateLimited`, detail: PAUSED }],
  ["/new-order", 403, { type: `${TYPE}unauthorized`, subproblems: [{ detail: `see ${UNPAUSE}` }] }],
  ["/finalize/0", 200, { status: "invalid", error: { detail: `visit ${UNPAUSE}` } }],
  ["/authorization/0", 200, { status: "invalid", challenges: [{ error: { detail: PAUSED } }] }],
])(
  "an unpause link from %s with status %i is logged, but is not in the status",
  async (at, status, body) => {
    const { order, logged } = await start((path) => (path === at ? { status, body } : null));
    const result = await order(SHOP);
    expect(result.kind).toBe("failed");
    expect(JSON.stringify(result)).not.toMatch(/jwt|SECRET/);
    expect(logged.join()).toContain(UNPAUSE);
  },
);

test("an unpause link that version 0.1 has stored is not returned by the API", async () => {
  const { store } = await start(() => null);
  await store.setStatus(SHOP, { state: "rate-limited", reason: PAUSED });
  const { status } = await certificateBackendOf(store).get(SHOP);
  expect(status?.reason).toMatch(/^Your account is temporarily prevented .*unpause$/);
});

test("sixteen first orders request the directory once, and one nonce at a time", async () => {
  const { order, ca, paths } = await start(() => null);
  const respond = ca.intercept;
  let [open, mostOpen] = [0, 0];
  ca.intercept = (path, response) => {
    if (path !== "/nonce") return respond(path, response);
    mostOpen = Math.max(mostOpen, (open += 1));
    setTimeout(() => ((open -= 1), response.setHeader("replay-nonce", "nonce").end()), 20);
    return true;
  };
  const results = await Promise.all(Array.from({ length: 16 }, (_, at) => order(`${at}.a.test`)));
  expect(new Set(results.map(({ kind }) => kind))).toEqual(new Set(["issued"]));
  expect([mostOpen, paths.filter((path) => path === "/directory").length]).toEqual([1, 1]);
});
