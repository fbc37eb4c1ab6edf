/** Entry point of the process that `decodeSafely` starts. Its input and output are JSON. */
import { KeyObject } from "node:crypto";
import { json } from "node:stream/consumers";
import { PatinaError } from "#base/errors.ts";
import { decodeFile } from "./file-decoder.ts";

const { name, base64, password } = (await json(process.stdin)) as {
  name: string;
  base64: string;
  password?: string;
};
try {
  const pems = decodeFile({ name, bytes: Buffer.from(base64, "base64"), password })?.map((part) =>
    part instanceof KeyObject ? part.export({ type: "pkcs8", format: "pem" }) : part.toString(),
  );
  process.stdout.write(JSON.stringify({ pems: pems ?? null }));
} catch (error) {
  if (!(error instanceof PatinaError)) throw error;
  process.stdout.write(JSON.stringify({ error: error.message }));
}
