/** Builds the images for a real container runtime, without a container engine or a registry. */
import { createHash } from "node:crypto";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { buildImage } from "../../install/container-fixture.ts";
import { ensureDebianRoot } from "../../support/debian-root.ts";
import { Sandbox } from "../../support/sandbox-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";

export const PATINA_IMAGE = { repository: "registry.test/patina", tag: "test" };
/** Holds a pod's namespaces. It also runs the backend, because it has Debian's libraries. */
export const PAUSE_IMAGE = "registry.test/pause:test";

/** The only variable that `debian:12-slim` sets. */
const BASE_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/** Directories that `debian:12-slim` leaves empty. */
const NOT_IN_SLIM = "{usr/share/{doc,info,locale,man},var/lib/apt/lists,var/cache/apt}";

/**
 * Runs the steps of deploy/Dockerfile on a release archive, and returns the path of a file in the format
 * of `docker save`. Both images have the same layer, so the guest unpacks only one.
 */
export async function saveImages(archive: string, folder: string): Promise<string> {
  copyFileSync(archive, join(folder, basename(archive)));
  copyFileSync(join(ROOT, "deploy/Dockerfile"), join(folder, "Dockerfile"));
  const sandbox = await Sandbox.open();
  try {
    const image = await buildImage(sandbox, { folder, base: await ensureDebianRoot() });
    await sandbox.run(`
      cd ${image.root} && rm -r ${NOT_IN_SLIM}
      tar --one-file-system --numeric-owner -cf ${folder}/layer.tar .`);
    const digest = createHash("sha256").update(readFileSync(join(folder, "layer.tar")));
    const rootfs = { type: "layers", diff_ids: [`sha256:${digest.digest("hex")}`] };
    const writeConfig = (file: string, name: string, config: object): object => {
      const contents = { architecture: "amd64", os: "linux", rootfs, config };
      writeFileSync(join(folder, file), JSON.stringify(contents));
      return { Config: file, RepoTags: [name], Layers: ["layer.tar"] };
    };
    const manifest = [
      writeConfig("patina.json", `${PATINA_IMAGE.repository}:${PATINA_IMAGE.tag}`, {
        User: image.user,
        Env: [BASE_PATH, ...image.env],
        WorkingDir: image.folder,
        Entrypoint: image.entrypoint,
        Cmd: image.command,
      }),
      writeConfig("pause.json", PAUSE_IMAGE, {
        Env: [BASE_PATH],
        Entrypoint: ["sleep", "infinity"],
      }),
    ];
    writeFileSync(join(folder, "manifest.json"), JSON.stringify(manifest));
    await sandbox.run(`cd ${folder} && tar -cf images.tar {manifest,patina,pause}.json layer.tar`);
    return join(folder, "images.tar");
  } finally {
    await sandbox.close();
  }
}
