/** Lists the commands and dashboard views whose cost should not depend on the number of apps. */
import { join } from "node:path";
import { callPatina } from "#tests/support/command-fixture.ts";
import { send } from "#tests/support/request-fixture.ts";

interface Target {
  readonly folder: string;
  readonly apiPort: number;
  /** Headers that give an API request admin access. */
  readonly headers: Readonly<Record<string, string>>;
}

/** Runs one command or view. `app` belongs to the edge, and has a machine with its ID and the hostname `ID.test`. */
type Work = (edge: Target, app: string) => Promise<void>;

export const EVERYDAY_WORK: Readonly<Record<string, Work>> = {
  "`status`": command("status"),
  "`explain`": command("explain http://APP.test/"),
  "`routes`": command("routes"),
  "`history`": command("history APP"),
  "`usage APP`": command("usage APP"),
  "`regions`": command("regions"),
  "`apps show`": command("apps show APP"),
  "`apps set`": command("apps set APP response_headers.x-time=NOW"),
  "`machines list --app`": command("machines list --app APP"),
  "`hostnames list --app`": command("hostnames list --app APP"),
  "`machines drain`": command("machines drain APP", "machines uncordon APP"),
  "`cache purge`": command("cache purge APP --all"),
  "the first page of each list": view(
    "apps?limit=200",
    "hostnames?limit=200",
    "machines?limit=200",
    "certificates",
  ),
  "the overview": view("fleet"),
  "the list of apps": view("search"),
  "a search in the dashboard": view("search?q=APP&quick=true"),
  "a search inside all names": view("search?q=APP"),
  "an app's page": view("apps/APP/detail", "apps/APP/machines", "apps/APP/traffic"),
  "the other views": view("explain?url=APP.test", "history", "requests", "stalls", "quarantine"),
};

/** Time after which an edge collects the overview again, which `patina status` also uses. */
export const OVERVIEW_CACHE_MS = 3_100;

function command(...lines: readonly string[]): Work {
  return async ({ folder }, app) => {
    for (const line of lines) {
      const words = line.replaceAll("APP", app).replace("NOW", String(Date.now())).split(" ");
      const { code, stdout, stderr } = await callPatina([
        ...words,
        "--config",
        join(folder, "patina.toml"),
      ]);
      if (code !== 0) throw new Error(`patina ${line} exited with ${code}: ${stderr}${stdout}`);
    }
  };
}

function view(...paths: readonly string[]): Work {
  return async ({ apiPort, headers }, app) => {
    for (const path of paths) {
      const { status, text } = await send(apiPort, `/v1/${path.replaceAll("APP", app)}`, {
        headers,
      });
      if (status !== 200) throw new Error(`GET /v1/${path} returned ${status}: ${text}`);
    }
  };
}
