/** Requires a user name and password (RFC 7617), and checks them against stored hashes. */
import { isUtf8 } from "node:buffer";
import { hash as digestOf, randomBytes } from "node:crypto";
import { defineSetting } from "#model/settings/setting-definition.ts";
import { sentText } from "#model/settings/foreign-syntax.ts";
import { costOf, splitPasswordLine } from "#model/settings/password-lines.ts";
import { textLike } from "#model/settings/setting-shapes.ts";
import { CHANGED_REQUEST } from "#routing/rules/rule-effects.ts";
import { defineFilter, type RequestView } from "../../exchange/filter.ts";
import { authGate, type Decision } from "./auth-gate.ts";
import { AUTH_ERRORS } from "./errors.ts";
import { PasswordQueue } from "./password-queue.ts";
import { PasswordThread } from "./password-thread.ts";
import { ProtectedPaths } from "./protected-paths.ts";
import { SHARED_AUTH_SETTINGS } from "./shared-settings.ts";
import { skippedSetOf } from "./skipped-networks.ts";

const realmText = textLike(
  /^[^"\\\p{Cc}\p{Cs}]{1,128}$/u,
  "1 to 128 printable characters without quotes or backslashes",
);

export const basicAuth = defineFilter({
  name: "basic auth",
  settings: {
    ...SHARED_AUTH_SETTINGS,
    basic_auth_realm: defineSetting(realmText, {
      writers: ["namespace"],
      label: "owned",
      syntax: sentText,
    }),
  },
  // Ignoring an invalid realm or an invalid exemption exposes nothing.
  onInvalid: { deny: ["basic_auth"] },
  errors: AUTH_ERRORS,
  deniesTcp: ({ basic_auth: lines }) => lines !== undefined,
  compile(settings, thread) {
    const { basic_auth: lines, basic_auth_realm: realm = "Restricted" } = settings;
    if (lines === undefined) return null;
    const users = new Users(lines, realm, thread.once(createQueue));
    return authGate({
      kind: "basic",
      identityHeaders: [USER_HEADER],
      protectedPaths: ProtectedPaths.of(settings),
      publicPaths: settings.auth_public_paths,
      skippedNetworks: skippedSetOf(settings.auth_skip_networks),
      timeoutMs: TIMEOUT_MS,
      demand: `requires a password (${lines.length} ${lines.length === 1 ? "user" : "users"})`,
      decide: (request) => users.decide(request),
    });
  },
  describe: () => null,
});

/** The users of one app on one thread. A change of the app's settings replaces the instance and its cache. */
class Users {
  readonly #hashByName: ReadonlyMap<string, string>;
  /** The hash with the highest cost, or undefined if there are no users. */
  readonly #slowestHash: string | undefined;
  readonly #challenge: Decision;
  readonly #queue: PasswordQueue;
  /** A salted digest of each user's last accepted credentials. */
  readonly #acceptedByName = new Map<string, string>();
  readonly #salt = randomBytes(16).toString("hex");

  constructor(lines: readonly string[], realm: string, queue: PasswordQueue) {
    this.#hashByName = new Map(lines.map(splitPasswordLine));
    this.#slowestHash = [...this.#hashByName.values()]
      .toSorted((one, other) => costOf(one) - costOf(other))
      .at(-1);
    this.#challenge = {
      error: AUTH_ERRORS.AUTH_REQUIRED,
      lines: [`www-authenticate: Basic realm="${utf8BytesOf(realm)}", charset="UTF-8"`],
    };
    this.#queue = queue;
  }

  decide(request: RequestView): Decision | Promise<Decision> {
    const facts = request.get(CHANGED_REQUEST)?.facts ?? request;
    const credentials = credentialsOf(facts.headerValues("authorization"));
    if (credentials === null || this.#slowestHash === undefined) return this.#challenge;
    if (request.dryRun !== null) {
      // A check would let any token try passwords and user names, unseen by rate limits and logs.
      const text =
        "explain checks no password, and assumes that this one is right; a wrong one gets 401";
      request.dryRun.assume("password", text);
      return grantFor("unverified");
    }
    const { name, password } = credentials;
    // Clients do not know the salt, so the time that this comparison takes reveals nothing.
    const digest = digestOf("sha256", `${this.#salt}${name}:${password}`);
    if (this.#acceptedByName.get(name) === digest) return grantFor(name);
    const hash = this.#hashByName.get(name);
    // An unknown user costs as much as a wrong password, so that timing does not reveal which users exist.
    const job = {
      password,
      hash: hash ?? this.#slowestHash,
      failureCost: costOf(this.#slowestHash),
    };
    const owner = { app: request.app, client: request.clientAddress };
    const check = this.#queue.check(digest, job, owner);
    if (check === null) return { error: AUTH_ERRORS.AUTH_BUSY, lines: ["retry-after: 1"] };
    return check.then((result) => {
      if (typeof result !== "boolean")
        return { error: AUTH_ERRORS.AUTH_UNAVAILABLE, hint: `Hashing failed: ${result.failure}.` };
      if (!result || hash === undefined) return this.#challenge;
      this.#acceptedByName.set(name, digest);
      return grantFor(name);
    });
  }
}

function credentialsOf(values: readonly string[]): { name: string; password: string } | null {
  const encoded = values.length === 1 ? CREDENTIALS.exec(values[0] ?? "")?.[1] : undefined;
  const bytes = Buffer.from(encoded ?? "", "base64");
  const colonAt = bytes.indexOf(":");
  if (colonAt < 0 || !isUtf8(bytes)) return null;
  return {
    name: bytes.toString("utf8", 0, colonAt),
    password: bytes.toString("utf8", colonAt + 1),
  };
}

function grantFor(name: string): Decision {
  const identity = [[USER_HEADER, utf8BytesOf(name)]] as const;
  return { identity, consumedHeader: "authorization" };
}

/** Header values are strings with one character per byte. */
function utf8BytesOf(text: string): string {
  return Buffer.from(text).toString("latin1");
}

function createQueue(): PasswordQueue {
  const thread = new PasswordThread();
  return new PasswordQueue((job) => thread.run(job));
}

const CREDENTIALS = /^basic {1,8}([a-z0-9+/]{1,2048}={0,2})$/i;
const USER_HEADER = "remote-user";
/** Longer than a full queue of one app takes at the highest cost. */
const TIMEOUT_MS = 30_000;
