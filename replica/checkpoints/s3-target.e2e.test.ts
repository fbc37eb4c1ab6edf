/** Tests multipart uploads against MinIO, with the smallest parts that S3 accepts. */
import { randomBytes } from "node:crypto";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { ListMultipartUploadsCommand, S3Client } from "@aws-sdk/client-s3";
import { expect, onTestFinished, test } from "vitest";
import { needs } from "../../tests/support/peer-tests.ts";
import { checkpointsSection } from "../config.ts";
import { startMinio } from "./minio-fixture.ts";
import { openS3 } from "./s3-target.ts";

const PART_BYTES = 5 * 2 ** 20;
const NAME = "checkpoint-20260101T000000Z-7-0123abcd.db.zst";

test(
  "a large checkpoint is uploaded in parts, and a failed upload leaves no object and no parts",
  needs("minio-server"),
  async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-s3-"));
    await using minio = await startMinio(join(directory.path, "minio"));
    const config = checkpointsSection.parse({ s3: minio.section });
    const { target } = openS3("s3://locked/large", config, PART_BYTES);
    onTestFinished(() => target.close());
    const file = join(directory.path, "checkpoint");
    const content = randomBytes(2 * PART_BYTES + 1);

    writeFileSync(file, content);
    const failing = {
      add: () => undefined,
      step(name: string): void {
        if (name.includes("part 2")) throw new Error("interrupted");
      },
    };
    await expect(target.put(file, NAME, failing)).rejects.toMatchObject({
      code: "CHECKPOINT_STORE",
      message: expect.stringContaining("interrupted"),
    });
    expect([await target.list(), await listUploads(minio.section)]).toEqual([[], []]);

    const steps: string[] = [];
    await target.put(file, NAME, { add: () => undefined, step: (name) => void steps.push(name) });
    expect(steps).toEqual([1, 2, 3].map((part) => `uploading part ${part} of 3`));
    expect(await target.list()).toMatchObject([{ name: NAME, bytes: content.length }]);
    expect((await buffer(target.read(NAME))).equals(content)).toBe(true);
  },
);

async function listUploads(section: Awaited<ReturnType<typeof startMinio>>["section"]) {
  const { endpoint, access_key_id: accessKeyId, secret_access_key: secretAccessKey } = section;
  const credentials = { accessKeyId, secretAccessKey };
  const client = new S3Client({ endpoint, credentials, region: "us-east-1", forcePathStyle: true });
  onTestFinished(() => client.destroy());
  // MinIO lists uploads only by their complete key.
  const input = { Bucket: "locked", Prefix: `large/${NAME}` };
  return (await client.send(new ListMultipartUploadsCommand(input))).Uploads ?? [];
}
