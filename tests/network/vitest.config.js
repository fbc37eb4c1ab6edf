// @ts-check
/** Settings of `npm run test:network`. Files run one at a time, because each lab starts many processes. */
import { defineConfig } from "vitest/config";

export default defineConfig({
  test: {
    include: ["tests/network/**/*.network.test.ts"],
    pool: "forks",
    experimental: { viteModuleRunner: false, nodeLoader: false },
    maxWorkers: 1,
    testTimeout: 20 * 60_000,
    reporters: ["verbose"],
    tags: [
      { name: "ci", description: "Part of the short selection that CI runs.", timeout: 5 * 60_000 },
    ],
  },
});
