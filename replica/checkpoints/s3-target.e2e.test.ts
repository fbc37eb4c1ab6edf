/** Tests multipart uploads against MinIO, and stalls and regions against a mock server. */
import { hash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { createServer, type IncomingHttpHeaders, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { ListMultipartUploadsCommand, S3Client } from "@aws-sdk/client-s3";
import { expect, onTestFinished, test, vi } from "vitest";
import { needs } from "#tests/support/peer-tests.ts";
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

test("a multipart upload retries a part that stalls", async () => {
  const stored = new Set<string>();
  let hasStalled = false;
  const { target, file } = await openMock((request, response) => {
    const part = /partNumber=(\d+)/.exec(request.url ?? "")?.[1];
    if (part === "2" && !hasStalled) return void (hasStalled = true);
    if (part !== undefined) stored.add(part);
    response.end(part === undefined ? "<Result><UploadId>1</UploadId></Result>" : "");
  });
  await target.put(file, NAME);
  expect([...stored]).toEqual(["1", "2"]);
});

test.each([
  ["eu-west-1", ["eu-west-1"]],
  ["us-east-1", ["eu-west-1", "us-east-1"]],
])("a profile for eu-west-1 reaches a bucket in %s", async (bucketRegion, expected) => {
  const regions = new Set<string | undefined>();
  const { target } = await openMock((request, response) => {
    const region = request.headers.authorization?.split("/")[2];
    regions.add(region);
    if (region === bucketRegion) response.end("<ListBucketResult></ListBucketResult>");
    else response.writeHead(400).end("<Error><Code>AuthorizationHeaderMalformed</Code></Error>");
  });
  expect(await target.list()).toEqual([]);
  expect([...regions]).toEqual(expected);
});

test.each([
  ["in one request", 8, ["12345678"]],
  ["in parts", 4, ["1234", "5678"]],
])("an upload to a directory bucket %s has SHA-256 checksums", async (_how, partBytes, parts) => {
  const requests: { method?: string; headers: IncomingHttpHeaders; body: string }[] = [];
  const { target, file } = await openMock(
    (request, response) =>
      void text(request).then((body) => {
        const { method = "", headers, url = "" } = request;
        requests.push({ method, headers, body });
        if (url.includes("?session")) response.end(SESSION);
        else response.end(method === "POST" ? "<Result><UploadId>1</UploadId></Result>" : "");
      }),
    { bucket: "backups--euw1-az1--x-s3", partBytes },
  );
  await target.put(file, NAME);
  const sums = parts.map((part) => hash("sha256", part, "base64"));
  const { PUT = [], POST = [] } = Object.groupBy(requests, ({ method = "" }) => method);
  expect(PUT.map(({ body }) => body)).toEqual(parts);
  expect(PUT.map(({ headers }) => headers["x-amz-checksum-sha256"])).toEqual(sums);
  expect(requests.filter(({ headers }) => "content-md5" in headers)).toEqual([]);
  if (parts.length === 1) return;
  expect(POST[0]?.headers["x-amz-checksum-algorithm"]).toBe("SHA256");
  expect(POST[1]?.body.match(/(?<=<ChecksumSHA256>)[^<]+/g)).toEqual(sums);
});

const SESSION =
  "<Result><Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>s</SecretAccessKey>" +
  "<SessionToken>t</SessionToken></Credentials></Result>";

/** Returns a target that uses an AWS profile and a local server, and a file of two parts. */
async function openMock(listener: RequestListener, { bucket = "bucket", partBytes = 4 } = {}) {
  const directory = mkdtempDisposableSync(join(tmpdir(), "patina-s3-"));
  const write = (name: string, content: string): string => {
    writeFileSync(join(directory.path, name), content);
    return join(directory.path, name);
  };
  const profiles = "[default]\nregion=sa-east-1\n[profile backup]\r\nregion = eu-west-1 # Dublin\n";
  const keys = "[backup]\naws_access_key_id=test\naws_secret_access_key=test\n";
  vi.stubEnv("AWS_CONFIG_FILE", write("config", profiles));
  vi.stubEnv("AWS_SHARED_CREDENTIALS_FILE", write("credentials", keys));
  vi.stubEnv("AWS_PROFILE", "backup");
  vi.stubEnv("AWS_EC2_METADATA_DISABLED", "true");
  for (const name of ["AWS_REGION", "AWS_DEFAULT_REGION"]) vi.stubEnv(name, undefined);
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const config = checkpointsSection.parse({ s3: { endpoint }, timeout_secs: 2 });
  const { target } = openS3(`s3://${bucket}`, config, partBytes);
  onTestFinished(() => {
    target.close();
    server.close().closeAllConnections();
    vi.unstubAllEnvs();
    directory.remove();
  });
  return { target, file: write("checkpoint", "12345678") };
}

async function listUploads(section: Awaited<ReturnType<typeof startMinio>>["section"]) {
  const { endpoint, access_key_id: accessKeyId, secret_access_key: secretAccessKey } = section;
  const credentials = { accessKeyId, secretAccessKey };
  const client = new S3Client({ endpoint, credentials, region: "us-east-1", forcePathStyle: true });
  onTestFinished(() => client.destroy());
  // MinIO lists uploads only by their complete key.
  const input = { Bucket: "locked", Prefix: `large/${NAME}` };
  return (await client.send(new ListMultipartUploadsCommand(input))).Uploads ?? [];
}
