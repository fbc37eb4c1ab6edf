/** `patina certs key`: creates and rotates the edge key. These commands change only local files. */
import { usageError } from "../../errors.ts";
import {
  createEdgeKeyFile,
  generateEdgeKey,
  readEdgeKeys,
  writeEdgeKeys,
  type EdgeKey,
  type EdgeKeys,
} from "#proxy/certificates/edge-keys.ts";
import { existsSync } from "node:fs";
import { confirm } from "../../terminal/confirm.ts";
import { print } from "../../terminal/output.ts";

type Step = (file: string, options: { readonly yes?: boolean }) => Promise<void> | void;

export const create: Step = (file) => {
  if (existsSync(file)) throw usageError(`${file} already exists`);
  const { id } = createEdgeKeyFile(file);
  print([`Created the edge key ${id}. Keep a backup of it.`, copyAdvice(file)]);
};

export const add: Step = (file) => {
  const [active, ...others] = readEdgeKeys(file);
  if (others.length > 0) throw usageError(`a rotation of ${file} is already in progress`);
  write(file, [active, generateEdgeKey()], `patina certs key activate ${file}`);
};

export const activate: Step = (file) => {
  const [active, other] = pairIn(file);
  write(file, [other, active], "patina certs reseal");
};

export const retire: Step = async (file, options) => {
  const [active, other] = pairIn(file);
  const plan = `this deletes the edge key ${other.id}; certificates that patina certs reseal has not moved to ${active.id} become unusable`;
  await confirm(plan, options);
  write(file, [active], null);
};

function pairIn(file: string): [EdgeKey, EdgeKey] {
  const [active, other, ...rest] = readEdgeKeys(file);
  if (other !== undefined && rest.length === 0) return [active, other];
  throw usageError(`${file} must contain two keys; start with patina certs key add`);
}

function write(file: string, keys: EdgeKeys, nextCommand: string | null): void {
  writeEdgeKeys(file, keys);
  print([
    ...keys.map(({ id }, index) => `${id}  ${index === 0 ? "active" : "inactive"}`),
    copyAdvice(file),
    ...(nextCommand === null ? [] : [`Then run: ${nextCommand}`]),
  ]);
}

function copyAdvice(file: string): string {
  return `Copy ${file} to every edge, and ${file}.pub to the worker hosts.`;
}
