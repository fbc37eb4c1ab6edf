/**
 * Enforces the project conventions that the linter cannot: dependencies between directories, file
 * names, file headers and forbidden content. Each test collects all of its violations, so that one
 * run reports everything.
 */
import { builtinModules } from "node:module";
import { expect, test } from "vitest";
import {
  byText,
  commentsOf,
  hasHeader,
  importsOf,
  isCode,
  isInTree,
  isTestCode,
  readTree,
  unexplainedNumbers,
  withoutComments,
  type Import,
  type SourceFile,
} from "../support/source-tree.ts";

const tree = readTree();
const code = tree.filter((file) => isCode(file.path));
/** The shipped code, without tests and benchmarks. */
const product = code.filter((file) => !isTestCode(file.path));
const cores = product.filter((file) => isCore(file.path));
const productImports = product.flatMap(importsOf);

// ------------------------------------------------------------------ dependencies

test("top-level directories depend on each other in one direction only", () => {
  const found = productImports
    .filter(({ from, target }) => {
      const [source, other] = [areaOf(from), areaOf(target ?? "")];
      return source !== null && other !== null && source !== other;
    })
    .filter(({ from, target }) => !ALLOWED_IMPORTS[areaOf(from)!]!.includes(areaOf(target!)!))
    .filter(
      ({ from, target }) => !Object.hasOwn(IMPORT_EXCEPTIONS, `${from} -> ${areaOf(target!)}`),
    );
  expect(shown(found)).toEqual([]);
});

test("base imports nothing outside itself, except Node's modules in the listed files", () => {
  const found = productImports
    .filter(({ from, target }) => areaOf(from) === "base" && areaOf(target ?? "") !== "base")
    .filter(({ from, specifier }) => !(BASE_WITH_IO.has(from) && specifier.startsWith("node:")));
  expect(shown(found)).toEqual([]);
});

test("the model imports no Node module or npm package", () => {
  const found = productImports.filter(
    ({ from, target }) => areaOf(from) === "model" && target === null,
  );
  expect(shown(found)).toEqual([]);
});

test("no sans-I/O core module, simulator or other replica/base file imports a replica/base file that does I/O", () => {
  const found = productImports
    .filter(({ from }) => isCore(from) || /^replica\/(?:base|model|sim)\//.test(from))
    .filter(({ target }) => BASE_WITH_IO.has(target ?? ""));
  expect(shown(found)).toEqual([]);
});

test("routing imports only types from the replica", () => {
  const found = productImports.filter(
    ({ from, target, isTypeOnly }) =>
      areaOf(from) === "routing" &&
      areaOf(target ?? "") === "replica" &&
      !(isTypeOnly && target === "replica/types.ts"),
  );
  expect(shown(found)).toEqual([]);
});

test("a sans-I/O core module imports only base, the model and the core modules, types and config of its own top-level directory", () => {
  const found = cores.flatMap(importsOf).filter(({ from, target, isTypeOnly }) => {
    if (target === null) return true;
    if (areaOf(target) === "base" || areaOf(target) === "model") return false;
    const isOwn = areaOf(target) === areaOf(from);
    if (isOwn && (isCore(target) || /\/(?:types|config)\.ts$/.test(target))) return false;
    if (isTypeOnly && target === "replica/store/write/check-definition.ts") return false;
    return !(isTypeOnly && areaOf(from) === "routing" && target === "replica/types.ts");
  });
  expect(shown(found)).toEqual([]);
});

test("a sans-I/O core module uses no clock, randomness, asynchrony or logger", () => {
  const found = cores.flatMap((file) =>
    matches(file, withoutComments(file.text, { strings: "blank" }), NOT_IN_A_CORE),
  );
  expect(found).toEqual([]);
  const loggers = cores.flatMap(importsOf).filter(({ target }) => target?.endsWith("/logger.ts"));
  expect(shown(loggers)).toEqual([]);
});

test("the simulator does not import a driver (a module that does real I/O)", () => {
  const found = code
    .filter((file) => file.path.startsWith("replica/sim/"))
    .flatMap(importsOf)
    .filter(({ specifier, target }) => specifier.startsWith("node:") || isDriver(target));
  expect(shown(found.filter(({ from }) => !isTestCode(from)))).toEqual([]);
  expect(shown(found.filter(({ target }) => isDriver(target)))).toEqual([]);
});

test("other top-level directories import only the listed files of a core, a driver or the store", () => {
  const imported = productImports
    .filter(({ from, target }) => target !== null && areaOf(from) !== areaOf(target))
    .map(({ target }) => target!)
    .filter((target) => /\/(?:core|driver)\/|^replica\/store\//.test(target));
  expect([...new Set(imported)].toSorted(byText)).toEqual(PUBLIC_FILES);
});

test("every directory under proxy has a position in the import order", () => {
  const directories = new Set(product.flatMap(({ path }) => proxyDirectoryOf(path) ?? []));
  expect([...directories].toSorted(byText)).toEqual(PROXY_ORDER.toSorted(byText));
});

test("directories under proxy import each other in one direction only", () => {
  const found = productImports.filter(({ from, target }) => {
    if (!from.startsWith("proxy/") || !target?.startsWith("proxy/")) return false;
    // This is not an import: the config names the entry point for the supervisor to spawn.
    if (from === "proxy/process/effective-config.ts" && target === "proxy/edge-main.ts")
      return false;
    return proxyRankOf(from) < proxyRankOf(target);
  });
  expect(shown(found)).toEqual([]);
});

test("within proxy, only the process imports the control plane", () => {
  const importers = productImports
    .filter(({ from, target }) => from.startsWith("proxy/") && target?.startsWith("proxy/control/"))
    .map(({ from }) => proxyDirectoryOf(from));
  expect(new Set(importers)).toEqual(new Set(["control", "process"]));
});

test("every group of control services has a position in the import order", () => {
  const layers = new Set(product.flatMap(({ path }) => controlLayerOf(path) ?? []));
  expect([...layers].toSorted(byText)).toEqual(CONTROL_ORDER.toSorted(byText));
});

test("groups of control services import each other in one direction only", () => {
  const found = productImports.filter(({ from, target }) => {
    const [source, other] = [controlLayerOf(from), controlLayerOf(target ?? "")];
    if (source === null || other === null) return false;
    return CONTROL_ORDER.indexOf(source) < CONTROL_ORDER.indexOf(other);
  });
  expect(shown(found)).toEqual([]);
});

test("the list of control services loads only their declarations, which load nothing", () => {
  const files = product.filter(({ path }) =>
    /^proxy\/control\/(?:services|.+\/declarations)\.ts$/.test(path),
  );
  expect(files.length).toBeGreaterThan(1);
  const found = files.flatMap((file) =>
    matches(file, file.text, /^import (?!type )(?!.*"\.\/.+\/declarations\.ts").*/gm),
  );
  expect(found).toEqual([]);
});

test("every topic of the thread bus has a unique name", () => {
  const names = product.flatMap(({ text }) =>
    [...text.matchAll(/[=:] (?:event|call)Topic<[^"]+"([^"]+)"/g)].map((match) => match[1]),
  );
  expect(names).toContain("serving");
  expect(names.filter((name, at) => names.indexOf(name) !== at)).toEqual([]);
});

test("a filter imports only its own files, the filter contract, proxy/http, base and routing", () => {
  const imports = productImports.filter(({ from }) => filterOf(from) !== null);
  expect(imports).not.toEqual([]);
  const found = imports.filter(({ from, target }) => {
    // Node modules and npm packages are allowed.
    if (target === null || filterOf(target) === filterOf(from)) return false;
    return !FILTER_IMPORTS.some((prefix) => target.startsWith(prefix));
  });
  expect(shown(found)).toEqual([]);
});

test("only the modules that combine all filters import filters", () => {
  const found = productImports.filter(({ from, target }) => {
    const filter = filterOf(target ?? "");
    const isAllowed = FILTER_IMPORTERS.includes(from) || PURGE_INTERFACE.test(target ?? "");
    return filter !== null && filter !== filterOf(from) && !isAllowed;
  });
  expect(shown(found)).toEqual([]);
});

test("the proxy's request and response handling (the exchange) does not name the features that filters implement", () => {
  const files = product.filter(({ path }) => path.startsWith("proxy/exchange/"));
  expect(files).not.toEqual([]);
  expect(files.flatMap((file) => matches(file, file.text, FILTER_FEATURES))).toEqual([]);
});

test("shipped code does not import tests, benchmarks or fixtures", () => {
  const found = productImports.filter(({ target }) => target !== null && isTestCode(target));
  expect(shown(found)).toEqual([]);
});

test("only the edge's entry point imports the module that assembles the whole system", () => {
  const found = productImports.filter(({ target }) => target === "proxy/process/app.ts");
  expect(found.map(({ from }) => from)).toEqual(["proxy/edge-main.ts"]);
});

test("the supervisor needs no npm package", () => {
  expect(shown(packagesReachableFrom("watchdog/supervisor/main.ts"))).toEqual([]);
});

test("setup needs no npm package, because it installs them", () => {
  expect(shown(packagesReachableFrom("scripts/setup/launch.js"))).toEqual([]);
});

test("every import names an existing file, including its extension", () => {
  const found = code
    .flatMap(importsOf)
    .filter(({ target }) => target !== null && !isInTree(target));
  expect(shown(found)).toEqual([]);
});

test("a relative import climbs at most three directories, and stays in its top-level directory", () => {
  const topOf = (path: string) => path.split("/")[0];
  const found = code
    .filter(({ path }) => !RELATIVE_ONLY.test(path))
    // `new URL` cannot resolve a subpath import.
    .flatMap((file) => importsOf({ ...file, text: file.text.replaceAll("new URL(", "file(") }))
    .filter(({ specifier, target }) => specifier.startsWith("../") && areaOf(target ?? "") !== null)
    .filter(
      ({ from, specifier, target }) =>
        specifier.startsWith("../".repeat(4)) || topOf(from) !== topOf(target ?? ""),
    );
  expect(shown(found)).toEqual([]);
});

test("built-in Node modules are imported with the node: prefix", () => {
  // Newer modules are listed with the prefix and cannot be imported without it.
  const builtins = new Set(builtinModules.filter((name) => !name.startsWith("node:")));
  expect(shown(code.flatMap(importsOf).filter((one) => builtins.has(one.specifier)))).toEqual([]);
});

// ------------------------------------------------------------------ files

test("there are no index files or wildcard re-exports", () => {
  expect(code.map((file) => file.path).filter((path) => /(?:^|\/)index\.\w+$/.test(path))).toEqual(
    [],
  );
  const found = product.flatMap((file) => matches(file, file.text, /^export \*/gm));
  expect(found).toEqual([]);
});

test("file and directory names are kebab-case", () => {
  const found = code
    .map((file) => file.path)
    .filter((path) => !path.split("/").every((part) => KEBAB_NAME.test(part)));
  expect(found).toEqual([]);
});

test("no file has a catch-all name such as utils or helpers", () => {
  const found = code.map((file) => file.path).filter((path) => DUMPING_GROUND.test(path));
  expect(found).toEqual([]);
});

test("every module starts with a header comment", () => {
  const modules = tree.filter(
    ({ path }) => path.endsWith(".sql") || (isCode(path) && !/\.test\.ts$|^[^/]+$/.test(path)),
  );
  expect(modules.filter((file) => !hasHeader(file)).map((file) => file.path)).toEqual([]);
});

test("every exported number has a comment for its unit or reason", () => {
  expect(product.flatMap(unexplainedNumbers)).toEqual([]);
});

// ------------------------------------------------------------------ forbidden content

test("every TODO names an owner, a reason and a reference", () => {
  const found = code.flatMap((file) => matches(file, commentsOf(file.text), UNTRACED_TODO));
  expect(found).toEqual([]);
});

test("no file mentions a package registry host, a local machine path or an issue number", () => {
  const found = tree
    .filter(({ path }) => path !== "package-lock.json" && path !== "tests/repository/tidy.test.ts")
    .flatMap((file) => matches(file, file.text, FOREIGN_WORDS));
  expect(found).toEqual([]);
});

test.each(["package-lock.json", "docs-website/package-lock.json"])(
  "%s names no registry",
  (name) => {
    const lock = tree.find(({ path }) => path === name);
    expect(lock).toBeDefined();
    expect(matches(lock!, lock!.text, /"resolved":|https?:\/\/(?:registry|npm)\b/g)).toEqual([]);
  },
);

test("every file that setup loads into the compile cache exists", () => {
  const warm = tree.find(({ path }) => path === "scripts/setup/warm.js");
  const named = [...(warm?.text ?? "").matchAll(/"([\w/-]+\.ts)"/g)].map(([, path = ""]) => path);
  expect(named.length).toBeGreaterThan(10);
  expect(named.filter((path) => !isInTree(path))).toEqual([]);
});

test("commands print through the output module, which escapes control characters", () => {
  const found = product
    .filter(({ path }) => /^cli\/.*\.ts$/.test(path) && !WRITES_ITSELF.has(path))
    .flatMap((file) => matches(file, file.text, /\bprocess\.std(?:out|err)\.write|\bconsole\./g));
  expect(found).toEqual([]);
});

test("every empty catch has a comment that explains it", () => {
  const found = code.flatMap((file) => {
    const bare = withoutComments(file.text, { strings: "blank" });
    return [...bare.matchAll(EMPTY_CATCH)].flatMap(({ index, 0: caught }) => {
      const before = file.text.slice(0, index).split("\n").at(-2) ?? "";
      const inside = file.text.slice(index, index + caught.length);
      const isExplained = before.trim().startsWith("//") || inside.includes("// ");
      return isExplained ? [] : [`${file.path}:${lineOf(file.text, index)}`];
    });
  });
  expect(found).toEqual([]);
});

test("shipped code uses no enums, namespaces or TypeScript-private members", () => {
  const found = product.flatMap((file) =>
    matches(
      file,
      withoutComments(file.text, { strings: "blank" }),
      /^\s*(?:export )?(?:const )?enum \w|^\s*(?:export )?namespace \w|^\s+private (?!constructor)\w/gm,
    ),
  );
  expect(found).toEqual([]);
});

// ------------------------------------------------------------------ tests

test("test titles contain no issue number", () => {
  const found = tests().flatMap((file) =>
    matches(file, file.text, /\b(?:test|it|describe)\b[^"'`\n]*["'`][^"'`]*#\d/g),
  );
  expect(found).toEqual([]);
});

test("no test is unconditionally skipped, focused or expected to fail", () => {
  const found = tests().flatMap((file) =>
    matches(
      file,
      withoutComments(file.text, { strings: "blank" }),
      /\b(?:test|it|describe)\.(?:only|skip|todo|fails)\b/g,
    ),
  );
  expect(found).toEqual([]);
});

test("tests of sans-I/O core modules use no timers or wall clock", () => {
  const found = tests()
    .filter(({ path }) => isCore(path) && !path.endsWith(".e2e.test.ts"))
    .flatMap((file) =>
      matches(
        file,
        withoutComments(file.text, { strings: "blank" }),
        /\bsetTimeout\(|useFakeTimers|\bDate\.now\(/g,
      ),
    );
  expect(found).toEqual([]);
});

// ------------------------------------------------------------------ definitions

/**
 * Returns the area (top-level directory) of a path, or null for files in the root. `replica/base`
 * and `replica/model` are separate areas.
 */
function areaOf(path: string): string | null {
  if (path.startsWith("replica/base/")) return "base";
  if (path.startsWith("replica/model/")) return "model";
  const top = path.split("/")[0] ?? "";
  return path.includes("/") && Object.hasOwn(ALLOWED_IMPORTS, top) ? top : null;
}

/** Returns the directory directly under `proxy/` that contains a path, or null if there is none. */
function proxyDirectoryOf(path: string): string | null {
  return /^proxy\/([^/]+)\//.exec(path)?.[1] ?? null;
}

/** Returns a file's position in `PROXY_ORDER`. Entry points directly in `proxy/` rank highest. */
function proxyRankOf(path: string): number {
  const directory = proxyDirectoryOf(path);
  return directory === null ? PROXY_ORDER.length : PROXY_ORDER.indexOf(directory);
}

/** Returns the entry of `CONTROL_ORDER` that a path belongs to, or null outside `proxy/control/`. */
function controlLayerOf(path: string): string | null {
  const name = /^proxy\/control\/([^/]+)/.exec(path)?.[1];
  if (name === undefined) return null;
  if (CONTROL_ASSEMBLY.includes(name)) return "assembly";
  return name.endsWith(".ts") ? "shared files" : name;
}

/** Returns the name of the filter that a path belongs to, or null if it is not part of a filter. */
function filterOf(path: string): string | null {
  return /^proxy\/filters\/([^/]+)\//.exec(path)?.[1] ?? null;
}

/** Returns whether a file must be free of I/O. In `routing/`, all files but the limit driver are. */
function isCore(path: string): boolean {
  if (path.startsWith("routing/")) return !/\/(?:limit|rate)-driver\./.test(path);
  return path.includes("/core/");
}

/**
 * Returns whether a file may do I/O. In `replica/`, all files may except cores, base, types and the
 * simulator.
 */
function isDriver(path: string | null): boolean {
  if (path === null) return false;
  if (path.startsWith("replica/"))
    return !/^replica\/(?:core\/|base\/|model\/|sim\/|types\.ts$)/.test(path);
  return path.includes("/driver/");
}

/** Returns all test files except this one, which contains the patterns that it forbids. */
function tests(): readonly SourceFile[] {
  return code.filter(
    ({ path }) => path.endsWith(".test.ts") && path !== "tests/repository/tidy.test.ts",
  );
}

/** Returns the npm package imports that are reachable from an entry point. */
function packagesReachableFrom(entry: string): Import[] {
  const seen = new Set<string>();
  const packages: Import[] = [];
  const waiting = [entry];
  for (let path = waiting.pop(); path !== undefined; path = waiting.pop()) {
    const file = code.find((one) => one.path === path);
    if (file === undefined || seen.has(path)) continue;
    seen.add(path);
    for (const one of importsOf(file).filter(({ isTypeOnly }) => !isTypeOnly)) {
      if (one.target !== null) waiting.push(one.target);
      else if (!one.specifier.startsWith("node:")) packages.push(one);
    }
  }
  expect(seen.size).toBeGreaterThan(3);
  return packages;
}

function shown(imports: readonly Import[]): string[] {
  return imports
    .map(({ from, specifier, isTypeOnly }) => `${from}: ${isTypeOnly ? "type " : ""}${specifier}`)
    .toSorted(byText);
}

/** Returns each match of the pattern as `path:line text`. */
function matches(file: SourceFile, text: string, pattern: RegExp): string[] {
  return [...text.matchAll(pattern)].map(({ index, 0: found }) => {
    return `${file.path}:${lineOf(text, index)} ${found.trim().slice(0, 60)}`;
  });
}

function lineOf(text: string, index: number): number {
  return text.slice(0, index).split("\n").length;
}

/** Files in `cli/` that may write directly to stdout or stderr. */
const WRITES_ITSELF: ReadonlySet<string> = new Set([
  "cli/terminal/output.ts",
  // Uses control characters to erase its own line.
  "cli/terminal/progress.ts",
  // Writes coloured lines whose text `wrapText` has already escaped.
  "cli/demo/view.ts",
  "cli/demo/machine-server.ts",
  // Writes log lines.
  "cli/commands/apps/consul.ts",
]);

/** Files in base that use the file system. */
const BASE_WITH_IO: ReadonlySet<string> = new Set([
  "replica/base/atomic-file.ts",
  "replica/base/broadcast-channel.ts",
  "replica/base/file-watch.ts",
  "replica/base/state-file.ts",
  "replica/base/system-facts.ts",
  "replica/base/net/outbound.ts",
  "replica/base/net/own-address.ts",
  "replica/base/net/stable-address.ts",
  "replica/base/net/tcp-probe.ts",
  "replica/base/net/pem.ts",
  "replica/base/running-build.ts",
  "replica/base/source-hash.ts",
]);

/** Matches the code that is not bundled or has its own manifest, and therefore uses no subpath imports. */
const RELATIVE_ONLY = /^(?:scripts\/setup\/[\w-]+\.js|docs-website\/)/;

/** The areas that each area may import from. */
const ALLOWED_IMPORTS: Readonly<Record<string, readonly string[]>> = {
  base: [],
  model: ["base"],
  replica: ["base", "model"],
  routing: ["base", "model", "replica"],
  watchdog: ["base", "model"],
  proxy: ["base", "model", "replica", "routing", "watchdog"],
  scripts: ["base", "watchdog", "proxy"],
  cli: ["base", "model", "replica", "routing", "watchdog", "proxy", "scripts"],
  bench: ["base", "model", "replica", "routing", "watchdog", "proxy", "scripts", "cli", "tests"],
  tests: ["base", "model", "replica", "routing", "watchdog", "proxy", "scripts", "cli", "bench"],
};

/** The directories under `proxy/`. Each may import only from those before it, even for types. */
const PROXY_ORDER: readonly string[] = [
  "sockets",
  "http",
  "threads",
  "tls",
  "upstream",
  "usage",
  "exchange",
  "filters",
  "http2",
  "http1",
  "tcp",
  "access-log",
  "config",
  "tracing",
  "certificates",
  "removals",
  "listeners",
  "http3",
  "relay",
  "dns",
  "data-plane",
  "table-builder",
  "control",
  "process",
];

/** The layers of `proxy/control/`. Each may import only from those before it, even for types. */
const CONTROL_ORDER: readonly string[] = [
  "shared files",
  "members",
  "apps",
  "certificates",
  "monitoring",
  "hosts",
  "autostart",
  "deploys",
  "lifecycle",
  "sources",
  "assembly",
];
/** The top layer of `proxy/control/`, which lists, starts and describes the services of all groups. */
const CONTROL_ASSEMBLY = ["control-plane.ts", "completeness-gate.ts", "services.ts", "openapi"];

/** Path prefixes that a filter may import from outside its own directory. */
const FILTER_IMPORTS = [
  "proxy/sockets/core/client-tls.ts",
  "proxy/sockets/poison.ts",
  "proxy/tls/core/server-names.ts",
  "proxy/exchange/filter.ts",
  "proxy/exchange/errors.ts",
  "proxy/http/",
  "replica/base/",
  "replica/model/",
  "routing/",
];
/** The files through which the control plane purges the cache. */
const PURGE_INTERFACE = /^proxy\/filters\/cache\/(?:purges|purge-channel|purge-messages)\.ts$/;
const FILTER_IMPORTERS = [
  "proxy/filters/protection-changes.ts",
  "proxy/filters/chain.ts",
  "proxy/filters/settings.ts",
];
/** Matches in identifiers and comments alike. "Permanent Redirect" is the reason phrase of 308. */
const FILTER_FEATURES = /replay|sticky|(?<!"Permanent )redirect|header[-_ ]?rule/gi;

/** Exceptions to `ALLOWED_IMPORTS`, each with its reason. */
const IMPORT_EXCEPTIONS: Readonly<Record<string, string>> = {
  "replica/sim/sim-table.ts -> routing": "simulated edges build the production routing table",
};

/** Files in a core, a driver or the store that other top-level directories may import. */
const PUBLIC_FILES = [
  "proxy/exchange/core/unread-responses.ts",
  "proxy/sockets/core/client-address.ts",
  "replica/core/change-stream/owner-rule.ts",
  "replica/core/wire/packed-key.ts",
  "replica/driver/advertised-host.ts",
  "replica/driver/api-streams.ts",
  "replica/driver/certificates/certificate-check.ts",
  "replica/driver/certificates/certificate-encoder.ts",
  "replica/driver/certificates/certificate-probe.ts",
  "replica/driver/certificates/certificate-watch.ts",
  "replica/driver/certificates/certificates.ts",
  "replica/driver/certificates/key-pin.ts",
  "replica/driver/certificates/removal-delivery.ts",
  "replica/driver/certificates/transport-certificates.ts",
  "replica/driver/quic/backends/backend-choice.ts",
  "replica/driver/quic/backends/quiche-binding.ts",
  "replica/driver/quic/options.ts",
  "replica/driver/quic/udp-socket.ts",
  "replica/driver/stream-connection.ts",
  "replica/store/access/access-history.ts",
  "replica/store/access/access-sweep.ts",
  "replica/store/access/access-writes.ts",
  "replica/store/collection/removed-row.ts",
  "replica/store/copied-name.ts",
  "replica/store/database.ts",
  "replica/store/errors.ts",
  "replica/store/schema/own-tables.ts",
  "replica/store/sql/catalog.ts",
  "replica/store/store-fault.ts",
  "replica/store/thread/store-client.ts",
  "replica/store/thread/store-thread.ts",
  "replica/store/thread/store-worker.ts",
  "replica/store/thread/table-follower.ts",
  "replica/store/write/check-definition.ts",
  "replica/store/write/check-definitions.ts",
  "replica/store/write/host-records.ts",
  "replica/store/write/objects.ts",
  "replica/store/write/origins.ts",
  "replica/store/write/write-conditions.ts",
  "watchdog/core/loop-beat.ts",
  "watchdog/core/startup-scale.ts",
];

const NOT_IN_A_CORE =
  /\b(?:async|await|Promise|Date|performance|setTimeout|setInterval|setImmediate|queueMicrotask|process|console|Buffer|crypto|localeCompare|WeakRef|FinalizationRegistry|Math\.random)\b/g;
const EMPTY_CATCH = /\bcatch\s*(?:\([^)]*\)\s*)?\{\s*\}|\.catch\(\(\) => \{\s*\}\)/g;
const KEBAB_NAME = /^\.?[a-z0-9]+(?:-[a-z0-9]+)*(?:\.[a-z0-9]+(?:-[a-z0-9]+)*)*$/;
const DUMPING_GROUND = /(?:^|[/-])(?:utils?|helpers?|managers?|common|misc)(?:[/.-]|$)/;
/**
 * Matches notes about unfinished work unless they have an owner, a reason and a reference, as in
 * `TODO(mara): shed by weight (docs/internals/decisions/0003-schema.md)`.
 */
const UNTRACED_TODO = /\b(?:FIXME|XXX|HACK)\b|\bTODO\b(?!\([\w-]+\): .+\(.+\))/g;
/** Matches package registry hosts, local machine paths and issue numbers. */
const FOREIGN_WORDS =
  /https?:\/\/[\w.-]*(?:registry|crates|npm)[\w.-]*\/|(?<![\w.])\/(?:work|root)\/|\bissue #?\d/gi;
