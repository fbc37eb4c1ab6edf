/** Test fixture: a MinIO server on loopback that makes no outgoing connections. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { CreateBucketCommand, S3Client } from "@aws-sdk/client-s3";
import { freePorts } from "#cli/demo/ports.ts";
import { until } from "#tests/support/request-fixture.ts";

/** Starts a server with the bucket `locked`, which has Object Lock. `section` is its `[checkpoints.s3]`. */
export async function startMinio(directory: string) {
  await using stack = new AsyncDisposableStack();
  const [port] = await freePorts(1);
  const endpoint = `http://127.0.0.1:${port}`;
  const credentials = { accessKeyId: "patina", secretAccessKey: "correct horse" };
  const env = {
    PATH: process.env["PATH"],
    HOME: directory,
    MINIO_ROOT_USER: credentials.accessKeyId,
    MINIO_ROOT_PASSWORD: credentials.secretAccessKey,
    MINIO_BROWSER: "off",
    MINIO_UPDATE: "off",
  };
  const args = ["server", "--quiet", "--address", `127.0.0.1:${port}`, join(directory, "data")];
  const child = spawn("minio", args, { env, stdio: "ignore" });
  const exited = once(child, "exit");
  stack.defer(async () => {
    child.kill("SIGKILL");
    await exited;
  });
  const client = new S3Client({ endpoint, credentials, region: "us-east-1", forcePathStyle: true });
  stack.defer(() => client.destroy());
  const isReady = () =>
    fetch(`${endpoint}/minio/health/cluster`).then(
      ({ ok }) => ok,
      () => false,
    );
  await until("MinIO is ready", isReady);
  await client.send(
    new CreateBucketCommand({ Bucket: "locked", ObjectLockEnabledForBucket: true }),
  );
  const { accessKeyId: access_key_id, secretAccessKey: secret_access_key } = credentials;
  const resources = stack.move();
  return {
    section: { endpoint, access_key_id, secret_access_key },
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}
