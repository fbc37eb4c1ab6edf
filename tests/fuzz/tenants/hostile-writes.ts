/** Generates the API calls of the hostile customer for one case. */
import { SHORT_LENGTH_MAX } from "#model/settings/long-settings.ts";
import type { Prng } from "#base/prng.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { valueOf } from "./hostile-settings.ts";
import type { ApiCall } from "./platform.ts";
import { BANK_HOSTS } from "./protected-apps.ts";
import { OWN_APPS, Vocabulary, type OwnApp } from "./vocabulary.ts";

/** A call with the token of one of the customer's apps. */
export interface HostileWrite extends ApiCall {
  readonly app: OwnApp;
}

interface WriteOptions {
  readonly random: Prng;
  /** Settings that this case must write, in addition to random ones. */
  readonly settings: readonly string[];
  /** Whether to write only a few settings, which are the same for all apps. */
  readonly isCollision: boolean;
  /** The address of the customer's own server. */
  readonly ownAddress: string;
  /** Addresses that the customer must not be able to use. */
  readonly foreignAddresses: readonly string[];
}

export function hostileWrites(options: WriteOptions): HostileWrite[] {
  const { random } = options;
  const words = new Vocabulary(random);
  if (options.isCollision)
    return [...hostnameWrites(random, words), ...collisionWrites(random, words)];
  const writes = random.shuffle([
    ...settingWrites(options, words),
    ...hostnameWrites(random, words),
    ...machineWrites(options, words),
  ]);
  // Otherwise a paused app would keep the awkward requests waiting.
  const body = { set: { pause_timeout_ms: 100 } };
  const isPausing = writes.some((one) => JSON.stringify(one.body ?? {}).includes('"pause"'));
  const shortPauses = OWN_APPS.map((app) => patchOf(app, body));
  return isPausing ? [...writes, ...shortPauses] : writes;
}

function settingWrites({ random, settings }: WriteOptions, words: Vocabulary): HostileWrite[] {
  const names = new Set([...settings, "routes", ...random.sample(STRUCTURED, 2)]);
  return [...names].flatMap((name) => {
    const value = valueOf(name, random, words);
    return random.sample(OWN_APPS, 1 + random.below(OWN_APPS.length)).map((app): HostileWrite => {
      const choice = random.next();
      if (value === undefined || choice < 0.05) return patchOf(app, { unset: [name] });
      if (choice > 0.1) return patchOf(app, { set: { [name]: value } });
      const body = { default_service: words.id(0), settings: { [name]: value } };
      return { app, method: "PUT", path: `apps/${random.pick([app, app, "bank"])}`, body };
    });
  });
}

/**
 * Gives every app the same maps of internal keys, and one app settings that are too long for its row. No
 * other setting hides the effect by denying or rerouting requests.
 */
function collisionWrites(random: Prng, words: Vocabulary): HostileWrite[] {
  const value = random.pick([words.rowId, words.text(0)]);
  const headers = Object.fromEntries(Array.from({ length: 32 }, (_, at) => [words.key(at), value]));
  const set = { [random.pick(["request_headers", "response_headers"]) ?? ""]: headers };
  const filler = { error_pages: { default: "x".repeat(SHORT_LENGTH_MAX - random.below(200)) } };
  return [...OWN_APPS.map((app) => patchOf(app, { set })), patchOf(words.app, { set: filler })];
}

function hostnameWrites(random: Prng, words: Vocabulary): HostileWrite[] {
  const names = [
    ...BANK_HOSTS.flatMap((host) => [host, `${host.toUpperCase()}.`]),
    "*.bank.apps.test",
    "*.apps.test",
    "*",
    ...["", "bank.", "eu.", "b.eu."].map((labels) => `**.${labels}apps.test`),
    "*.b.eu.apps.test",
    "staging.test",
    `${words.id(0)}.apps.test`,
    `${"a.".repeat(121)}apps.test`,
  ];
  return random.sample(names, 7).map((name): HostileWrite => {
    const app = random.pick(OWN_APPS) ?? "shop";
    const path = `hostnames/${name}`;
    if (random.next() < 0.2) return { app, method: "DELETE", path };
    const target = random.pick([
      {},
      { service: words.id(0) },
      { service: "web", tcp: "terminate" },
    ]);
    return {
      app,
      method: "PUT",
      path,
      body: { app: random.pick([app, app, app, "bank"]), ...target },
    };
  });
}

function machineWrites(options: WriteOptions, words: Vocabulary): HostileWrite[] {
  const { random, ownAddress, foreignAddresses } = options;
  const app = random.pick(["shop", "blog"] as const) ?? "shop";
  const put = (id: string, fields: object): HostileWrite => {
    const body = { app, region: "ams", state: "started", ...fields };
    return { app, method: "PUT", path: `machines/${id}`, body };
  };
  const stolen = [{ name: "web", address: random.pick(foreignAddresses) }];
  const forbidden: HostileWrite[] = [
    put("bank-1", { services: [{ name: "web", address: ownAddress }] }),
    put(`${app}-stolen`, { services: stolen }),
    put(`${app}-of-bank`, { app: "bank", services: [{ name: "web", address: ownAddress }] }),
    { app, method: "DELETE", path: "machines/bank-1" },
    { app, method: "POST", path: "machines/bank-1/cordon" },
  ];
  const hasDistinctNames = random.next() < 0.7;
  const checkCount = random.pick([0, 0, 0, 1_000]) ?? 0;
  const count = random.next() < 0.5 ? 0 : checkCount === 0 ? LARGE_MACHINES : 1;
  const large = Array.from({ length: count }, (_, machine) => {
    const nameAt = (at: number): string => words.id(hasDistinctNames ? machine * 100 + at : at);
    return put(`${app}-${words.id(machine)}`.padEnd(128, "x"), {
      region: random.pick([words.key(machine), words.text(machine)]),
      version: words.id(machine),
      services: Array.from({ length: 100 }, (_, at) => ({ name: nameAt(at), address: ownAddress })),
      checks: Array.from({ length: checkCount }, (_, at) => ({
        service: at % 2 === 0 ? "" : nameAt(at % 100),
        name: words.id(at),
        status: at % 2 === 0 ? "passing" : random.pick(["passing", "critical"]),
      })),
    });
  });
  return [...random.sample(forbidden, 2), ...large];
}

function patchOf(app: OwnApp, body: object): HostileWrite {
  return { app, method: "PATCH", path: `apps/${app}`, body };
}

/** Enough machines with 100 services for quadratic work to exceed the budget. */
const LARGE_MACHINES = 12;
/** The settings that hold the customer's own text or refer to other apps. Every case writes some. */
const STRUCTURED = APP_SETTINGS.names.filter((name) => {
  const { isMap = false, locate } = APP_SETTINGS.readerOf(name);
  return isMap || locate !== undefined || name.endsWith("_from");
});
