/**
 * `node:http` for threads that every process starts. An `import` of it evaluates all its exports, among them
 * `WebSocket`, which loads Node's bundled undici: 60 ms of CPU in each thread.
 */
export const http = process.getBuiltinModule("node:http");
