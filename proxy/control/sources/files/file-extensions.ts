/** Maps the extensions of document files to their formats. */
import { extname } from "node:path";

export type FileFormat = "toml" | "yaml" | "json";

/** Returns the format that a file's extension stands for, or null for any other file. */
export function formatOf(path: string): FileFormat | null {
  return FORMATS.get(extname(path).toLowerCase()) ?? null;
}

const FORMATS: ReadonlyMap<string, FileFormat> = new Map([
  [".toml", "toml"],
  [".yaml", "yaml"],
  [".yml", "yaml"],
  [".json", "json"],
]);
