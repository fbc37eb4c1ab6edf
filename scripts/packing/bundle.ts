/**
 * Writes the package's JavaScript: `node bundle.ts DIRECTORY`. Node needs about as long to resolve and link a
 * small module as to run it, so the modules are combined into chunks that the entry points share.
 *
 * Every project file that the code names in a string, such as a thread's script, becomes an entry point at
 * its original path. `import.meta.url` keeps its value too, so relative paths work as in a checkout.
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join, posix, relative } from "node:path";
import { type OutputChunk, type Plugin, type PluginContext, rolldown } from "rolldown";
import { writeSourceHash } from "#base/source-hash.ts";
import { encodeLineTable, LINE_TABLE_SUFFIX } from "#watchdog/line-table.ts";
import { rootFolder } from "../setup/paths.js";
import { ChunkGraph } from "./chunk-groups.ts";
import { compactChunk } from "./compact-chunk.ts";

const ENTRIES = [
  "scripts/setup/launch.js",
  "cli/library/library.ts",
  "proxy/control/openapi/openapi-document.ts",
];
/**
 * Matches the files that remain separate modules. Setup hashes its build recipes,
 * and the dashboard's modules are served to browsers.
 */
const UNBUNDLED =
  /^(?:scripts\/setup\/|proxy\/process\/library-paths\.js|proxy\/control\/monitoring\/dashboard\/web\/)/;
/** Files that the code names, but uses only in a checkout. */
const CHECKOUT_ONLY = ["scripts/setup/warm.js"];
/** The npm packages that are copied into the chunks, because most commands load their many modules. */
const INLINED_PACKAGES = ["commander", "smol-toml", "yaml", "zod"];
/** Directories whose code is compared between builds, by its hash or by the directory's change time. */
const COMPARED_DIRECTORIES = ["proxy/config", "routing", "watchdog"];

/** Placeholder for the path from a chunk to the root directory, which is known only after bundling. */
const ROOT = "patina-root:";
const ROOTED_PATH = /"patina-root:([^"]+)"/g;
/** Matches a string that may be a file name, unless it is an import's specifier. */
const FILE_NAME = /(?<!\b(?:from|import)\s*\(?\s*)"([\w./-]+\.[jt]s)"/g;
/** Matches a module's own URL as a property value, from which another thread imports the module. */
const OWN_URL = /: import\.meta\.url\b/;

const [target] = process.argv.slice(2);
if (target === undefined) throw new Error("usage: bundle.ts DIRECTORY");
const chunks = await bundle(await planGroups());
new ChunkGraph(chunks).rejectCycles();
const groupNames = new Set(
  chunks.flatMap(({ name, fileName }) => (name.startsWith("shared-") ? basename(fileName) : [])),
);
for (const chunk of chunks) writeChunk(chunk, target);
for (const path of COMPARED_DIRECTORIES)
  writeSourceHash(join(rootFolder, path), join(target, path));
writeFileSync(join(target, "chunks", "NOTICES.txt"), INLINED_PACKAGES.map(licenceOf).join("\n"));

async function planGroups(): Promise<Map<string, string>> {
  return new ChunkGraph(await bundle(new Map())).groupByModule();
}

async function bundle(groups: ReadonlyMap<string, string>): Promise<OutputChunk[]> {
  await using build = await rolldown({
    input: [],
    cwd: rootFolder,
    platform: "node",
    tsconfig: false,
    plugins: [keepPaths()],
    treeshake: { moduleSideEffects: false },
    // The groups require this. Each entry point overrides it.
    preserveEntrySignatures: "allow-extension",
    onLog: (level, log, handle) => {
      // A module that one thread loads on demand may be a static import in another.
      if (log.code !== "INEFFECTIVE_DYNAMIC_IMPORT")
        handle(level === "warn" ? "error" : level, log);
    },
    checks: { pluginTimings: false },
    experimental: { attachDebugInfo: "none" },
  });
  const name = (id: string): string | null => groups.get(id) ?? null;
  const { output } = await build.generate({
    dir: rootFolder,
    // Imports repeat a chunk's name thousands of times, and the names of the shared groups mean nothing.
    chunkFileNames: (chunk) =>
      `chunks/${chunk.name.startsWith("shared-") ? "" : "[name]-"}[hash].js`,
    codeSplitting: { includeDependenciesRecursively: false, groups: [{ name }] },
    comments: false,
    sourcemap: "hidden",
    sourcemapExcludeSources: true,
  });
  return output.filter((file) => file.type === "chunk");
}

function keepPaths(): Plugin {
  const entries = new Set<string>();
  /** Makes a file an entry point, and returns its path in the package. */
  const addEntry = (context: PluginContext, path: string): string => {
    const fileName = builtName(path);
    if (entries.has(path)) return fileName;
    entries.add(path);
    const id = join(rootFolder, path);
    context.emitFile({ type: "chunk", id, fileName, preserveSignature: "strict" });
    return fileName;
  };
  return {
    name: "keep-paths",
    buildStart() {
      for (const path of ENTRIES) addEntry(this, path);
    },
    resolveId(specifier, importer) {
      if (importer === undefined || importer.includes("/node_modules/", rootFolder.length))
        return null;
      if (!/^[.#/]/.test(specifier)) {
        return INLINED_PACKAGES.includes(specifier) ? null : { id: specifier, external: true };
      }
      const path = specifier.startsWith(".")
        ? relative(rootFolder, join(dirname(importer), specifier))
        : specifier.replace(/^#/, "");
      return UNBUNDLED.test(path) ? { id: ROOT + addEntry(this, path), external: true } : null;
    },
    transform(source, id) {
      const path = relative(rootFolder, id);
      if (/^\.\.|^\0|node_modules\//.test(path) || !existsSync(id)) return null;
      if (OWN_URL.test(source)) addEntry(this, path);
      const renamed = source.replace(FILE_NAME, (literal, name: string) => {
        const candidates = [posix.join(posix.dirname(path), name), name];
        const named = candidates.find((one) => existsSync(join(rootFolder, one)));
        if (named === undefined || CHECKOUT_ONLY.includes(named)) return literal;
        addEntry(this, named);
        return `"${builtName(name)}"`;
      });
      // No line is added or removed, so the source map remains valid.
      return { code: UNBUNDLED.test(path) ? renamed : withOwnUrl(renamed, path), map: null };
    },
  };
}

/** Makes `import.meta` describe the module's original path instead of its chunk. */
function withOwnUrl(source: string, path: string): string {
  const url = `new URL("${ROOT}${builtName(path)}", import.meta.url)`;
  const file = `process.getBuiltinModule("node:url").fileURLToPath(${url})`;
  const values: Record<string, string> = {
    url: `${url}.href`,
    filename: file,
    dirname: `process.getBuiltinModule("node:path").dirname(${file})`,
    // Only tests import a module that checks this.
    main: "true",
  };
  return source.replace(/\bimport\.meta\.(\w+)/g, (text, key: string) => values[key] ?? text);
}

function writeChunk({ fileName, code, map, isEntry }: OutputChunk, directory: string): void {
  const file = join(directory, fileName);
  const linked = code.replace(ROOTED_PATH, (_, path: string) => {
    const name = posix.relative(`/${posix.dirname(fileName)}`, `/${path}`);
    return `"${name.startsWith("../") ? "" : "./"}${name}"`;
  });
  mkdirSync(dirname(file), { recursive: true });
  if (map === null || map.sources.length === 0 || UNBUNDLED.test(fileName)) {
    return writeFileSync(file, withoutBuiltinImports(linked));
  }
  const sources = map.sources.map((source) =>
    posix.join(posix.dirname(fileName), source ?? "").replace(/^.*?(?=node_modules\/)/, ""),
  );
  const used = isEntry ? linked : withoutUnusedGroups(linked);
  const { text, startsByLine } = compactChunk(withoutBuiltinImports(used), {
    sources,
    mappings: map.mappings,
  });
  writeFileSync(file, text);
  writeFileSync(file + LINE_TABLE_SUFFIX, encodeLineTable(startsByLine));
}

/**
 * Removes the imports of merged chunks from which nothing is used. The bundler keeps one for each constant that
 * it has inlined. Only an entry point may import a chunk for its side effects.
 */
function withoutUnusedGroups(code: string): string {
  return code.replace(/^import "([^"]+)";$/gm, (line, path: string) =>
    groupNames.has(basename(path)) ? "" : line,
  );
}

/**
 * Replaces the imports of Node's modules. An import reads every export, including the getters that load
 * further parts of Node, such as WebCrypto, into each thread.
 */
function withoutBuiltinImports(code: string): string {
  return code.replace(
    /^import (.+) from ("node:[\w/]+");$/gm,
    (_, bindings: string, name: string) => {
      const module = `globalThis.process.getBuiltinModule(${name})`;
      const patterns = bindings.replace("* as ", "").match(/\{.*\}|[\w$]+/g) ?? [];
      return patterns.map((one) => `const ${one.replaceAll(" as ", ": ")} = ${module};`).join(" ");
    },
  );
}

function builtName(path: string): string {
  return path.replace(/\.ts$/, ".js");
}

function licenceOf(name: string): string {
  const text = readFileSync(join(rootFolder, "node_modules", name, "LICENSE"), "utf8");
  return `The chunks contain code from the npm package ${name}:\n\n${text}`;
}
