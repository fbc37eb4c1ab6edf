/** Sets up what all proxies share: a directory, a certificate and the upstream servers. */
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import type { BenchContext } from "../support/measure.ts";
import { GET_HOST, GRPC_HOST, POST_HOST } from "./cases.ts";
import {
  hasGrpcUpstream,
  startGrpcUpstream,
  startNginxUpstream,
  type Stage,
} from "./native-rivals.ts";
import { LOAD_CORE, pinSelf } from "./pinning.ts";
import { startUntilLine } from "./programs.ts";
import { rivalVersions } from "./rivals.ts";

/** Starts the upstreams, and pins them and this process to the load's core. */
export async function createStage(context: BenchContext): Promise<Stage> {
  const { stack } = context;
  const folder = mkdtempSync(join(tmpdir(), "patina-bench-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  // When root starts nginx, its worker runs as another user, which needs access to this directory.
  chmodSync(folder, 0o711);
  pinSelf();
  const certFile = join(folder, "server.pem");
  const keyFile = join(folder, "server.key");
  const nowMs = Date.now();
  const authority = await createCertificateAuthority({ nowMs });
  const server = await issueServerCertificate(authority, {
    nowMs,
    addresses: ["127.0.0.1"],
    names: [GET_HOST, POST_HOST, GRPC_HOST, "cache.bench"],
  });
  writeFileSync(certFile, server.certificatePem);
  writeFileSync(keyFile, server.keyPem, { mode: 0o600 });
  const command = [process.execPath, UPSTREAM];
  const { line } = await startUntilLine(command, { stack, cores: LOAD_CORE });
  const postUpstream = Number(line);
  const hasNginx = rivalVersions().get("nginx") !== null;
  const getUpstream = hasNginx ? await startNginxUpstream({ folder, context }) : postUpstream;
  const grpcUpstream = hasGrpcUpstream
    ? await startGrpcUpstream({ folder, context })
    : postUpstream;
  return { context, folder, certFile, keyFile, getUpstream, postUpstream, grpcUpstream };
}

const UPSTREAM = fileURLToPath(new URL("./upstream.ts", import.meta.url));
