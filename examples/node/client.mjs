// Reads, writes and watches a KV secret over Conclave's gRPC API. See docs/deliver/grpc-clients.md.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

/** @import { ProtoGrpcType as AuthAPI } from "./generated/auth.js" */
/** @import { ProtoGrpcType as KVAPI } from "./generated/kv.js" */
/** @import { GetResponse__Output as GetResponse } from "./generated/conclave/v1/GetResponse.js" */
/** @import { LoginResponse__Output as LoginResponse } from "./generated/conclave/v1/LoginResponse.js" */
/** @import { PutResponse__Output as PutResponse } from "./generated/conclave/v1/PutResponse.js" */
/** @import { WatchRequest } from "./generated/conclave/v1/WatchRequest.js" */
/** @typedef {Record<string, string>} Headers */

const ATTEMPT_MS = 10_000;
const RETRY_MS = 120_000; // well below the ten minutes for which an idempotency key is kept
const RETRYABLE = [grpc.status.UNAVAILABLE, grpc.status.UNKNOWN, grpc.status.DEADLINE_EXCEEDED, grpc.status.RESOURCE_EXHAUSTED];
// Without pings, a watch would wait forever for a node that has lost power.
const KEEPALIVE = { "grpc.keepalive_time_ms": 10_000, "grpc.keepalive_timeout_ms": 5_000 };

const includeDirs = [fileURLToPath(new URL("../../api", import.meta.url))];
const definitions = loadSync(["conclave/v1/auth.proto", "conclave/v1/kv.proto"], { includeDirs, longs: String, defaults: true });
const api = /** @type {AuthAPI & KVAPI} */ (/** @type {unknown} */ (grpc.loadPackageDefinition(definitions))).conclave.v1;

/** @param {string} name */
function required(name) {
  const value = process.env[name];
  if (!value) throw new Error(`set ${name}`);
  return value;
}

/** @param {string} variable */
const readFile = (variable) => (process.env[variable] ? readFileSync(required(variable)) : null);

/** @param {unknown} error */
const codeOf = (error) => /** @type {grpc.ServiceError} */ (error).code;

/** @param {Headers} headers */
function metadataOf(headers) {
  const metadata = new grpc.Metadata();
  for (const [key, value] of Object.entries(headers)) metadata.set(key, value);
  return metadata;
}

const tls = grpc.credentials.createSsl(readFileSync(required("CONCLAVE_CACERT")), readFile("CONCLAVE_CLIENT_KEY"), readFile("CONCLAVE_CLIENT_CERT"));
const nodes = required("CONCLAVE_ADDR")
  .split(",")
  .map((address) => ({ kv: new api.KV(address, tls, KEEPALIVE), auth: new api.Auth(address, tls, KEEPALIVE) }));
/** @type {Headers} */
let token = {};
let loginDue = 0;

async function nextNode() {
  nodes.push(...nodes.splice(0, 1));
  await sleep(100 + 200 * Math.random());
}

/**
 * Repeats a request until its outcome is known.
 * @template T
 * @param {Headers} headers
 * @param {(metadata: grpc.Metadata, options: grpc.CallOptions, done: grpc.requestCallback<T>) => void} attempt
 * @returns {Promise<T>}
 */
async function retry(headers, attempt) {
  const deadline = Date.now() + RETRY_MS;
  for (;;) {
    try {
      return await new Promise((resolve, reject) =>
        attempt(metadataOf(headers), { deadline: Date.now() + ATTEMPT_MS }, (error, response) => (response ? resolve(response) : reject(error))),
      );
    } catch (error) {
      if (!RETRYABLE.includes(codeOf(error)) || Date.now() > deadline) throw error;
    }
    if (headers["conclave-idempotency-key"]) headers = { ...headers, "conclave-overtakes": "true" };
    await nextNode();
  }
}

/** Logs in with the workload's JWT when needed. A client certificate needs no login. */
async function credentials() {
  const jwt = Date.now() >= loginDue && readFile("CONCLAVE_JWT_FILE");
  if (jwt) {
    const input = Buffer.from(JSON.stringify({ role: required("CONCLAVE_ROLE"), jwt: jwt.toString().trim() }));
    /** @type {LoginResponse} */
    const response = await retry({}, (...call) => nodes[0].auth.Login({ path: `${required("CONCLAVE_AUTH")}/login`, input }, ...call));
    token = { authorization: `Bearer ${response.token}` };
    loginDue = Date.now() + Number(response.ttlSeconds) * 500;
  }
  return token;
}

/** @type {(mount: string, path: string) => Promise<GetResponse>} */
const get = async (mount, path) => retry(await credentials(), (...call) => nodes[0].kv.Get({ mount, path }, ...call));

/**
 * Writes one version: all attempts have the same idempotency key and token.
 * @type {(mount: string, path: string, object: Buffer) => Promise<PutResponse>}
 */
const put = async (mount, path, object) =>
  retry({ ...(await credentials()), "conclave-idempotency-key": randomUUID() }, (...call) => nodes[0].kv.Put({ mount, path, value: { object } }, ...call));

/**
 * Yields the current version number of an existing secret, and then that of each change.
 * @param {string} mount
 * @param {string} path
 * @returns {AsyncGenerator<number | undefined>}
 */
async function* watch(mount, path) {
  /** @type {WatchRequest} */
  const request = { mount, path };
  for (;;) {
    try {
      const metadata = metadataOf(await credentials());
      for await (const event of nodes[0].kv.Watch(request, metadata)) {
        if (event.path) yield event.currentVersion;
        else if (!request.after) yield (await get(mount, path)).version?.version; // read after the watch has begun, to miss nothing
        request.after = event.revision;
      }
    } catch (error) {
      const code = codeOf(error);
      if (code === grpc.status.OUT_OF_RANGE) request.after = null;
      else if (code === grpc.status.UNAUTHENTICATED && token.authorization && Date.now() >= loginDue) token = {}; // it has expired
      else if (!RETRYABLE.includes(code)) throw error;
    }
    await nextNode();
  }
}

const [command, mount, path] = process.argv.slice(2);
try {
  if (command === "get" && path) {
    console.log((await get(mount, path)).value?.object?.toString());
  } else if (command === "put" && path) {
    for await (const line of createInterface({ input: process.stdin })) console.log((await put(mount, path, Buffer.from(line))).version?.version);
  } else if (command === "watch" && path) {
    for await (const version of watch(mount, path)) console.log(version);
  } else {
    throw new Error("usage: client.mjs get|put|watch MOUNT PATH");
  }
} catch (error) {
  console.error(/** @type {Error} */ (error).message);
  process.exitCode = 1;
}
