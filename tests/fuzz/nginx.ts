/**
 * Runs nginx, if it is installed, as a test upstream that parses requests and proxies them to a
 * recording server.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { nginxCommand } from "#bench/proxy/installed.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";

/** Returns whether nginx is installed. */
export function hasNginx(): boolean {
  return spawnSync("nginx", ["-v"]).status === 0;
}

/**
 * Starts nginx as a proxy to `recorderPort` and returns its port. It stops with the stack. `locations` are
 * further blocks for its server, and `serversOn` returns further servers for the port.
 */
export async function startNginx(
  stack: TestStack,
  recorderPort: number,
  locations = "",
  serversOn = (_port: number) => "",
): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), "patina-nginx-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  // nginx cannot listen on port 0, so use a port that was free a moment ago.
  const port = await stack.deadPort();
  const file = join(folder, "nginx.conf");
  writeFileSync(file, configOf({ folder, port, recorderPort }, locations, serversOn(port)));
  const [program = "", ...args] = nginxCommand(file, folder, join(folder, "error.log"));
  const child = spawn(program, args, { stdio: "ignore" });
  const exited = once(child, "exit");
  stack.defer(async () => {
    child.kill("SIGKILL");
    await exited;
  });
  while (!(await answers(port))) {
    if (child.exitCode !== null) throw new Error(`nginx exited with code ${child.exitCode}`);
  }
  return port;
}

async function answers(port: number): Promise<boolean> {
  const socket = connect(port, "127.0.0.1");
  const isOpen = await new Promise<boolean>((resolve) => {
    socket.on("connect", () => resolve(true));
    socket.on("error", () => setImmediate(resolve, false));
  });
  socket.destroy();
  return isOpen;
}

function configOf(
  options: { folder: string; port: number; recorderPort: number },
  locations: string,
  servers: string,
): string {
  const { folder, port, recorderPort } = options;
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    .map((name) => `  ${name}_temp_path ${folder}/${name};`)
    .join("\n");
  return `
daemon off;
master_process off;
pid ${folder}/pid;
events { worker_connections 256; }
http {
  access_log off;
${temporary}
  keepalive_timeout 3600;
  keepalive_requests 1000000;
  client_max_body_size 0;
  upstream recorder {
    server 127.0.0.1:${recorderPort};
    keepalive 16;
  }
  server {
    listen 127.0.0.1:${port};
    ${locations}
    location / {
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_next_upstream off;
      proxy_pass http://recorder;
    }
  }
  ${servers}
}
`;
}
