/**
 * Stores checkpoints in an S3-compatible object store. It uses the AWS SDK, with AWS-only features
 * turned off.
 *
 * Credentials and region come from the config, or else from the SDK's usual sources: `AWS_*`
 * environment variables, profiles and the instance role. A request times out if the server stops
 * responding. The SDK retries a failed request twice. Uploads are retried here instead, up to four
 * times, because the SDK cannot reread a file stream.
 */
import { createHash } from "node:crypto";
import { createReadStream, type ReadStream } from "node:fs";
import { stat } from "node:fs/promises";
import type { Readable } from "node:stream";
import { setTimeout as wait } from "node:timers/promises";
import {
  AbortMultipartUploadCommand,
  type CompletedPart,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  paginateListObjectsV2,
  PutObjectCommand,
  S3Client,
  type S3ClientConfig,
  UploadPartCommand,
} from "@aws-sdk/client-s3";
import { backoffMs } from "#base/backoff.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { createMultiHostAgent, createOutboundAgent } from "#base/net/outbound.ts";
import { redactUrl } from "#base/text/secrets.ts";
import type { Progress } from "#base/progress.ts";
import type { CheckpointsConfig } from "../config.ts";
import { readProfileRegion } from "./aws-profile.ts";
import type { CheckpointBytes } from "./checkpoint-file.ts";
import {
  newestFirst,
  parseName,
  type CheckpointTarget,
  type StoredCheckpoint,
  type TargetLocation,
} from "./checkpoint-target.ts";
import { checkpointError } from "./errors.ts";

/**
 * Parses `s3://bucket/prefix` or `s3://bucket/prefix/NAME.db.zst` into a target and an optional
 * checkpoint name. Throws `USAGE` for a malformed URL. A file larger than `partBytes` is uploaded in parts.
 */
export function openS3(
  text: string,
  config: CheckpointsConfig,
  partBytes = PART_BYTES,
): TargetLocation {
  const found = /^s3:\/\/([a-z0-9][a-z0-9.-]{1,61}[a-z0-9])(?:\/(.*))?$/.exec(text);
  if (found === null) {
    const what = `${redactUrl(text)}: expected a URL of the form s3://bucket/prefix`;
    throw new PatinaError("USAGE", what);
  }
  const [, bucket = "", rest = ""] = found;
  const parts = rest.split("/").filter((one) => one !== "");
  const last = parts.at(-1) ?? "";
  const name = parseName(last, 0) === null ? null : last;
  if (name !== null) parts.pop();
  const prefix = parts.map((one) => `${one}/`).join("");
  return { target: new S3Target({ bucket, prefix, config, partBytes }), name };
}

/** The bytes of a file that one request uploads. `step` is the name of its progress step. */
interface FilePart {
  readonly file: string;
  readonly start: number;
  readonly bytes: number;
  readonly step: string;
  /** Whether to retry after a timeout, which would otherwise discard the other parts of the upload. */
  readonly shouldRetryStall?: boolean;
}

type Checksum = { readonly ContentMD5: string } | { readonly ChecksumSHA256: string };

type UploadBody = Checksum & { readonly Body: ReadStream; readonly ContentLength: number };

class S3Target implements CheckpointTarget {
  readonly text: string;
  readonly #bucket: string;
  readonly #prefix: string;
  #client: S3Client;
  /** The client for `us-east-1`, if the region comes from a profile, which need not match the bucket. */
  readonly #fallback: S3Client | undefined;
  readonly #idleTimeoutMs: number;
  readonly #partBytes: number;

  constructor(options: {
    readonly bucket: string;
    readonly prefix: string;
    readonly config: CheckpointsConfig;
    readonly partBytes: number;
  }) {
    const { bucket, prefix, config } = options;
    this.text = `s3://${bucket}/${prefix}`;
    this.#bucket = bucket;
    this.#prefix = prefix;
    this.#partBytes = options.partBytes;
    this.#idleTimeoutMs = config.timeout_secs * 1000;
    const { env } = process;
    const explicit = config.s3.region ?? env["AWS_REGION"] ?? env["AWS_DEFAULT_REGION"];
    const usesProfile = explicit === undefined && config.s3.access_key_id === undefined;
    const region = (usesProfile ? readProfileRegion(env) : explicit) ?? DEFAULT_REGION;
    this.#client = new S3Client(clientConfig(config, region));
    if (usesProfile && region !== DEFAULT_REGION)
      this.#fallback = new S3Client(clientConfig(config, DEFAULT_REGION));
  }

  async list(): Promise<StoredCheckpoint[]> {
    const found: (StoredCheckpoint | null)[] = [];
    await this.#try("", async () => {
      const input = { Bucket: this.#bucket, Prefix: this.#prefix, Delimiter: "/" };
      for await (const page of paginateListObjectsV2({ client: this.#client }, input)) {
        for (const { Key, Size } of page.Contents ?? []) {
          found.push(parseName((Key ?? "").slice(this.#prefix.length), Size ?? 0));
        }
      }
    });
    return newestFirst(found);
  }

  async put(file: string, name: string, progress?: Progress): Promise<void> {
    const { size: bytes } = await stat(file);
    const object = { Bucket: this.#bucket, Key: this.#prefix + name };
    await this.#try(name, async () => {
      if (bytes > this.#partBytes) return await this.#putParts({ file, bytes }, object, progress);
      const part = { file, start: 0, bytes, step: "uploading" };
      await upload(
        part,
        await checksumOf(part, this.#bucket),
        (body) => this.#client.send(new PutObjectCommand({ ...object, ...body })),
        progress,
      );
    });
  }

  /** Uploads a file in parts. The object appears only once all of them have arrived. */
  async #putParts(
    { file, bytes }: Pick<FilePart, "file" | "bytes">,
    object: { readonly Bucket: string; readonly Key: string },
    progress?: Progress,
  ): Promise<void> {
    const client = this.#client;
    const ChecksumAlgorithm = isDirectoryBucket(this.#bucket) ? "SHA256" : undefined;
    const { UploadId } = await client.send(
      new CreateMultipartUploadCommand({ ...object, ChecksumAlgorithm }),
    );
    const input = { ...object, UploadId };
    const count = Math.ceil(bytes / this.#partBytes);
    const Parts: CompletedPart[] = [];
    try {
      for (let PartNumber = 1; PartNumber <= count; PartNumber += 1) {
        const start = (PartNumber - 1) * this.#partBytes;
        const step = `uploading part ${PartNumber} of ${count}`;
        const partBytes = Math.min(this.#partBytes, bytes - start);
        const part = { file, start, bytes: partBytes, step, shouldRetryStall: true };
        const checksum = await checksumOf(part, this.#bucket);
        const { ETag } = await upload(
          part,
          checksum,
          (body) => client.send(new UploadPartCommand({ ...input, ...body, PartNumber })),
          progress,
        );
        Parts.push({ PartNumber, ETag, ...("ChecksumSHA256" in checksum && checksum) });
      }
      await client.send(
        new CompleteMultipartUploadCommand({ ...input, MultipartUpload: { Parts } }),
      );
    } catch (error) {
      // The bucket stores the parts of an unfinished upload, and charges for them, until it is aborted.
      await client.send(new AbortMultipartUploadCommand(input)).catch((abortError: unknown) => {
        if (!(error instanceof Error)) return;
        error.message += `; the uploaded parts remain in the bucket: ${errorText(abortError)}`;
      });
      throw error;
    }
  }

  async *read(name: string): CheckpointBytes {
    const input = { Bucket: this.#bucket, Key: this.#prefix + name };
    const answer = await this.#try(name, () => this.#client.send(new GetObjectCommand(input)));
    const body = answer.Body as Readable;
    const listen = (): NodeJS.Timeout =>
      setTimeout(() => body.destroy(TOO_SLOW), this.#idleTimeoutMs);
    let idleTimer = listen();
    try {
      for await (const chunk of body) {
        // Pause the idle timeout while the consumer processes the chunk.
        clearTimeout(idleTimer);
        yield chunk as Uint8Array;
        idleTimer = listen();
      }
    } catch (error) {
      throw this.#error(name, error);
    } finally {
      clearTimeout(idleTimer);
      body.destroy();
    }
  }

  async remove(name: string): Promise<void> {
    const input = { Bucket: this.#bucket, Key: this.#prefix + name };
    await this.#try(name, () => this.#client.send(new DeleteObjectCommand(input)));
  }

  close(): void {
    this.#client.destroy();
  }

  async #try<Value>(name: string, work: () => Promise<Value>): Promise<Value> {
    const client = this.#client;
    try {
      return await work();
    } catch (error) {
      const isWrongRegion = error instanceof Error && WRONG_REGION_ERRORS.has(error.name);
      if (!isWrongRegion || this.#fallback === undefined || client === this.#fallback)
        throw this.#error(name, error);
      this.#client = this.#fallback;
      return await this.#try(name, work);
    }
  }

  #error(name: string, error: unknown): PatinaError {
    const { $metadata, name: kind = "" } = error as {
      readonly $metadata?: { readonly httpStatusCode?: number };
      readonly name?: string;
    };
    const status = $metadata?.httpStatusCode;
    const statusPrefix = status === undefined ? "" : `${status} ${kind}: `;
    const what =
      kind === "TimeoutError"
        ? `no data received for ${this.#idleTimeoutMs / 1000} s (checkpoints.timeout_secs)`
        : errorText(error);
    const text = `${this.text}${name}: ${statusPrefix}${what}`;
    if (kind === "NoSuchKey" || kind === "NoSuchBucket") {
      return checkpointError("CHECKPOINT_NONE", text, error);
    }
    if (status === 401 || status === 403 || kind === "CredentialsProviderError") {
      return checkpointError("CHECKPOINT_DENIED", `${text}; ${CREDENTIALS_HINT}`, error);
    }
    return checkpointError("CHECKPOINT_STORE", text, error);
  }
}

/** Calls `send` with a new stream of the part for each attempt. */
async function upload<Output>(
  part: FilePart,
  checksum: Checksum,
  send: (body: UploadBody) => Promise<Output>,
  progress?: Progress,
): Promise<Output> {
  const { bytes, step } = part;
  for (let attempt = 1; ; attempt += 1) {
    const body = streamOf(part);
    progress?.step(attempt === 1 ? step : `${step}, attempt ${attempt}`, bytes);
    const progressTimer = progress && reportUploadProgress(body, progress);
    try {
      return await send({ Body: body, ContentLength: bytes, ...checksum });
    } catch (error) {
      if (attempt === PUT_ATTEMPTS || !isRetryable(error, part)) throw error;
    } finally {
      clearInterval(progressTimer);
      body.destroy();
    }
    await wait(backoffMs(attempt - 1, PUT_BACKOFF, Math.random()));
  }
}

function streamOf({ file, start, bytes }: FilePart): ReadStream {
  return createReadStream(file, { start, end: start + bytes - 1 });
}

/**
 * Reports upload progress by polling `bytesRead`, because the SDK needs the file stream unwrapped.
 * The caller must clear the returned timer.
 */
function reportUploadProgress(body: ReadStream, progress: Progress): NodeJS.Timeout {
  let reportedBytes = 0;
  return setInterval(() => {
    progress.add(body.bytesRead - reportedBytes);
    reportedBytes = body.bytesRead;
  }, PROGRESS_INTERVAL_MS);
}

/**
 * Returns the checksum that the server verifies, and that buckets with object lock require. MD5 is the only
 * one that every S3 implementation supports, but AWS's directory buckets reject it.
 */
async function checksumOf(part: FilePart, bucket: string): Promise<Checksum> {
  const usesSha256 = isDirectoryBucket(bucket);
  const hash = createHash(usesSha256 ? "sha256" : "md5");
  for await (const chunk of streamOf(part)) hash.update(chunk as Buffer);
  const digest = hash.digest("base64");
  return usesSha256 ? { ChecksumSHA256: digest } : { ContentMD5: digest };
}

/** AWS reserves these suffixes for directory buckets and their access points. */
function isDirectoryBucket(bucket: string): boolean {
  return /--xa?-s3$/.test(bucket);
}

/** Returns true if the error is transient, so that a retry may succeed. */
function isRetryable(error: unknown, { shouldRetryStall = false }: FilePart): boolean {
  const { $metadata, name, code } = error as {
    readonly $metadata?: { readonly httpStatusCode?: number };
    readonly name?: string;
    readonly code?: string;
  };
  const status = $metadata?.httpStatusCode;
  if (status !== undefined) return status === 429 || status >= 500 || name === "RequestTimeout";
  if (shouldRetryStall && name === "TimeoutError") return true;
  return ["ECONNRESET", "ECONNREFUSED", "EPIPE"].includes(code ?? "");
}

function clientConfig({ s3, timeout_secs }: CheckpointsConfig, region: string): S3ClientConfig {
  const { endpoint, access_key_id, secret_access_key, session_token, path_style } = s3;
  const { AWS_ENDPOINT_URL, AWS_ENDPOINT_URL_S3 } = process.env;
  const elsewhere = endpoint ?? AWS_ENDPOINT_URL_S3 ?? AWS_ENDPOINT_URL;
  const host = URL.parse(elsewhere ?? "")?.host || `s3.${region}.amazonaws.com`;
  const socketTimeout = timeout_secs * 1000;
  return {
    region,
    // Few providers other than AWS give each bucket its own DNS name.
    forcePathStyle: path_style ?? elsewhere !== undefined,
    ...(endpoint === undefined ? {} : { endpoint }),
    ...(access_key_id === undefined || secret_access_key === undefined
      ? {}
      : {
          credentials: {
            accessKeyId: access_key_id,
            secretAccessKey: secret_access_key,
            ...(session_token === undefined ? {} : { sessionToken: session_token }),
          },
        }),
    requestHandler: {
      connectionTimeout: Math.min(socketTimeout, CONNECT_MS),
      socketTimeout,
      httpAgent: createOutboundAgent(new URL(`http://${host}`), { timeoutMs: socketTimeout }),
      // The SDK also uses this agent to request a role's credentials from STS or SSO.
      httpsAgent: createMultiHostAgent(socketTimeout),
    },
    maxAttempts: 3,
    // Silence the SDK's logging to stderr. The same problems are also thrown as errors.
    logger: { debug: ignore, info: ignore, warn: ignore, error: ignore },
    // A checkpoint has its own checksums, and older servers reject the ones that the SDK adds by
    // default.
    requestChecksumCalculation: "WHEN_REQUIRED",
    responseChecksumValidation: "WHEN_REQUIRED",
  };
}

/**
 * Error for a stalled download. It has the same name as the SDK's timeout errors, so both are
 * reported alike.
 */
const TOO_SLOW = Object.assign(new Error("the S3 server stopped sending data"), {
  name: "TimeoutError",
});
const ignore = (): void => undefined;
const CREDENTIALS_HINT =
  "the credentials in [checkpoints.s3] or AWS_ACCESS_KEY_ID need permission to list the" +
  " bucket and to get, put and delete objects under the prefix";
/** AWS accepts at most 5 GiB in one request, and 10,000 parts in one upload. */
const PART_BYTES = 4 * 1024 ** 3;
const DEFAULT_REGION = "us-east-1";
const WRONG_REGION_ERRORS = new Set([
  "PermanentRedirect",
  "AuthorizationHeaderMalformed",
  "IllegalLocationConstraintException",
  "InvalidRegion",
  "InvalidRegionName",
]);
const PUT_ATTEMPTS = 5;
const PROGRESS_INTERVAL_MS = 200;
/**
 * Delay before the first upload retry. It doubles each time, which gives a server that responds
 * with `SlowDown` several seconds to recover.
 */
const PUT_BACKOFF = { firstMs: 500, maxMs: Infinity };
const CONNECT_MS = 10_000;
