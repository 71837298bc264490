// Calls to the console's process. calls.py describes their JSON.

import { texts } from "../texts/common.js";

const ACCESS_KEY = "kvorum-access-key";
/** The name of the chosen cluster, or empty for the first one. Another choice loads the page again. */
export const CLUSTER = new URLSearchParams(location.search).get("cluster") ?? "";
const LOGIN = `kvorum-login${CLUSTER}`;
/** The silence after which a stream has failed: three times SIGN_OF_LIFE_SECONDS of base/limits.py. */
const SILENT_MS = 15_000;

/** A failed call. `kind` is a key of `texts.errors`. */
export class CallError extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

/** Sends the event `access` or `login` when a call fails because one of them is missing. */
export const refusals = new EventTarget();

/**
 * Move an access key from the address to the storage of all tabs. Any web page can open an address, so a key
 * that the console refuses does not replace the stored one. A route may follow the key.
 */
export async function takeAccessKey() {
  const [, key, route] = /^#access=([\w-]+)(\/.*)?$/.exec(location.hash) ?? [];
  if (!key) return;
  history.replaceState(null, "", location.pathname + location.search + (route ? `#${route}` : ""));
  if (key === localStorage.getItem(ACCESS_KEY)) return;
  const check = fetch("api/about", { method: "POST", headers: { Authorization: `Bearer ${key}` } });
  if (!(await check.catch(() => null))?.ok) return;
  localStorage.setItem(ACCESS_KEY, key);
  sessionStorage.removeItem(LOGIN);
}

/** Show the form for a login, which the user may cancel. */
export function offerLogin() {
  refusals.dispatchEvent(new CustomEvent("login", { detail: { isOptional: true } }));
}

export async function logIn(user, password) {
  sessionStorage.setItem(LOGIN, (await call("login", { user, password })).login);
}

export async function logOut() {
  await call("logout").finally(() => sessionStorage.removeItem(LOGIN));
}

/** Return the answer to a call. Throws a CallError, or the reason of the signal. */
export async function call(name, fields = {}, signal = undefined, ticket = "") {
  try {
    return checked(await (await post(name, fields, signal, ticket)).json());
  } catch (error) {
    throw explained(error, signal);
  }
}

/** Do the same for a write. It runs at most once, also if the browser sends it again (tickets.py).
 * An error has `isUnsent` if the write itself was never sent. */
export async function callOnce(name, fields) {
  const agreed = { ...fields }; // a dialog may change them during the wait
  const { ticket } = await call("ticket").catch((error) => {
    throw Object.assign(error, { isUnsent: true });
  });
  return call(name, agreed, undefined, ticket);
}

/** Yield the messages of a stream. Throws as `call` does, also if it ends too early or is silent. */
export async function* stream(name, fields, signal) {
  let reader;
  try {
    reader = (await post(name, fields, signal)).body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let piece = await readInTime(reader); !piece.done; piece = await readInTime(reader)) {
      const lines = (rest + piece.value).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        if (line === "null") return;
        signal?.throwIfAborted();
        if (line) yield checked(JSON.parse(line));
      }
    }
    throw new Error("the stream has ended");
  } catch (error) {
    throw explained(error, signal);
  } finally {
    reader?.cancel().catch(() => {}); // it fails if the stream has failed
  }
}

function readInTime(reader) {
  let timer;
  const silence = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new CallError("offline", texts.silent)), SILENT_MS);
  });
  return Promise.race([reader.read(), silence]).finally(() => clearTimeout(timer));
}

/** Return a file as a Blob. `onprogress` gets the number of bytes so far. Throws as `call` does. */
export async function fetchFile(name, fields, onprogress, signal) {
  try {
    const response = await post(name, fields, signal);
    let size = 0;
    const transform = (piece, output) => {
      onprogress((size += piece.length));
      output.enqueue(piece);
    };
    return await new Response(response.body.pipeThrough(new TransformStream({ transform }))).blob();
  } catch (error) {
    throw explained(error, signal);
  }
}

/** Return a caught CallError, or null if the page has cancelled the call. Throw any other error again. */
export function failure(error) {
  if (error instanceof CallError) return error;
  if (error.name === "AbortError") return null;
  throw error;
}

async function post(name, fields, signal, ticket = "") {
  const key = localStorage.getItem(ACCESS_KEY);
  // The header would replace the browser's password for a reverse proxy.
  const headers = key ? { Authorization: `Bearer ${key}` } : {};
  if (sessionStorage.getItem(LOGIN)) headers["Console-Login"] = sessionStorage.getItem(LOGIN);
  if (ticket) headers["Console-Ticket"] = ticket;
  const response = await fetch(`api/${name}${CLUSTER && "?cluster="}${encodeURIComponent(CLUSTER)}`, {
    method: "POST",
    headers,
    body: JSON.stringify(fields),
    signal,
  });
  if (response.ok) return response;
  const refusal = await response
    .clone()
    .json()
    .catch(() => null);
  if (Object.hasOwn(texts.errors, refusal?.error)) checked(refusal);
  // The answer is from the member or a proxy. A proxy may have passed the call on.
  throw new CallError(response.status >= 500 ? "offline" : "invalid", await response.text());
}

function checked(answer) {
  if (!answer.error) return answer;
  refusals.dispatchEvent(new Event(answer.error));
  throw new CallError(answer.error, answer.message);
}

function explained(error, signal) {
  if (signal?.aborted) return signal.reason;
  return error instanceof CallError ? error : new CallError("offline", error.message);
}
