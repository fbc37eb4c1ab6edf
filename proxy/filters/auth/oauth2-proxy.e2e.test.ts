/** Signs in through the real oauth2-proxy, configured as in the guide. Its provider is a local server. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import type { RequestListener } from "node:http";
import { afterEach, expect, test } from "vitest";
import { freePorts } from "../../../bin/demo/ports.ts";
import { machineRows, settingsRow } from "../../../routing/rows-fixture.ts";
import { needs } from "../../../tests/support/peer-tests.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test(
  "a user signs in through oauth2-proxy and returns to the page",
  needs("oauth2-proxy"),
  async () => {
    const edge = await TestEdge.start(stack);
    await edge.machine("m", ({ headers }, response) =>
      response.end(headers["x-auth-request-email"]),
    );
    const port = await startOauth2Proxy(`http://127.0.0.1:${await stack.http(provider)}`);
    edge.apply([
      ...machineRows("sso1", { app: "sso", port }),
      settingsRow({ route_from: ["a"] }, "sso"),
      settingsRow({
        forward_auth: { app: "sso", path: "/" },
        auth_public_paths: ["/oauth2"],
        routes: [{ match: { path_prefix: "/oauth2" }, to: { app: "sso" } }],
      }),
    ]);

    const denied = await edge.ask("/page?id=7");
    const login = new URL(denied.headers.get("location") ?? "").searchParams;
    expect(login.get("redirect_uri")).toBe("http://a.test/oauth2/callback");
    const query = new URLSearchParams({ code: "code", state: login.get("state") ?? "" });
    const callback = await edge.ask(`/oauth2/callback?${query.toString()}`, {
      headers: {
        cookie: /_oauth2_proxy_csrf=[^;]+/.exec(denied.headers.get("set-cookie") ?? "")?.[0] ?? "",
      },
    });
    expect(callback.headers.get("location")).toBe("/page?id=7");

    const cookie = /_oauth2_proxy=[^;]+/.exec(callback.headers.get("set-cookie") ?? "")?.[0] ?? "";
    const signedIn = { headers: { cookie, "x-auth-request-email": "forged" } };
    expect((await edge.ask("/page?id=7", signedIn)).body).toBe("ada@example.com");
    edge.apply([settingsRow({ forward_auth: { app: "sso", path: "/oauth2/auth" } })]);
    expect((await edge.ask("/", signedIn)).body).toBe("ada@example.com");
    expect((await edge.ask()).status).toBe(401);
  },
);

/** Responds to both the token request and the request for the user's profile. */
const provider: RequestListener = (_request, response) => {
  response.setHeader("content-type", "application/json");
  response.end(JSON.stringify({ access_token: "token", email: "ada@example.com" }));
};

async function startOauth2Proxy(providerUrl: string): Promise<number> {
  const [port = 0] = await freePorts(1);
  const flags = [
    "--reverse-proxy --set-xauthrequest --upstream=static://202 --skip-provider-button",
    `--http-address=127.0.0.1:${port} --cookie-secure=false --cookie-secret=${"s".repeat(32)}`,
    "--provider=keycloak --client-id=id --client-secret=secret --email-domain=*",
    ...["login", "redeem", "profile", "validate"].map(
      (name) => `--${name}-url=${providerUrl}/${name}`,
    ),
  ];
  const child = spawn("oauth2-proxy", flags.join(" ").split(" "), { stdio: "ignore" });
  const exited = once(child, "exit");
  stack.defer(async () => {
    child.kill("SIGKILL");
    await exited;
  });
  const ping = async (): Promise<string> => (await fetch(`http://127.0.0.1:${port}/ping`)).text();
  await expect.poll(ping, { timeout: 20_000 }).toBe("OK");
  return port;
}
