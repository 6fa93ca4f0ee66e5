// The client for this node's HTTP API: authenticated requests, ETag caching and event streams.

const REQUEST_TIMEOUT_MS = 10_000;
const COMMAND_TIMEOUT_MS = 35_000; // a command may wait for other nodes
const STREAM_TIMEOUT_MS = 45_000; // the node sends a ping every 15 s
const RECONNECT_DELAYS_MS = [250, 500, 1000, 2000, 5000];
const TOKEN_KEY = "cronstable-token";
const UNTRIED_KEY = "cronstable-token-is-untried"; // it outlasts the reload after a sign-in
const PROXY_REFUSAL = "you are no longer signed in at the proxy";

/** A failed request. `body` holds the fields of the response.
 *
 * `status` is 0 if no response arrived, 401 only if the node asks for a token, and 403 for any refusal by a proxy. */
export class ApiError extends Error {
  constructor(status, reason, body = {}) {
    super(reason);
    this.body = body;
    this.status = status;
  }
}

export class Api extends EventTarget {
  // fetch refuses a URL with a password, and the address of the page may have one.
  #base = Object.assign(new URL(".", document.baseURI), { username: "", password: "" });
  #cache = new Map();
  #deviceKey = `${TOKEN_KEY}:${this.#base.pathname}`; // a proxy may serve several clusters from one origin

  /** The event `token` says that another tab has changed the remembered token. */
  constructor() {
    super();
    window.addEventListener("storage", ({ key }) => {
      if (key === this.#deviceKey) this.dispatchEvent(new Event("token"));
    });
  }

  /** The bearer token, or null. It is sent to this node only. */
  get token() {
    return sessionStorage.getItem(TOKEN_KEY) ?? localStorage.getItem(this.#deviceKey);
  }

  get isRemembered() {
    return localStorage.getItem(this.#deviceKey) !== null;
  }

  /** True if this tab has got a token that the node has not accepted yet. */
  get isTokenUntried() {
    return sessionStorage.getItem(UNTRIED_KEY) !== null;
  }

  noteTokenWorks() {
    sessionStorage.removeItem(UNTRIED_KEY);
  }

  /** Keep a token for this tab, or with `remember` for all tabs until `forgetToken`. */
  keepToken(token, remember) {
    this.forgetToken();
    sessionStorage.setItem(UNTRIED_KEY, "");
    if (remember) localStorage.setItem(this.#deviceKey, token);
    else sessionStorage.setItem(TOKEN_KEY, token);
  }

  forgetToken() {
    sessionStorage.removeItem(TOKEN_KEY);
    sessionStorage.removeItem(UNTRIED_KEY);
    localStorage.removeItem(this.#deviceKey);
    this.#cache.clear();
  }

  /** Fetch JSON. If it has not changed, return the same object as the last time. `signal` replaces the timeout. */
  async get(path, signal = undefined) {
    const cached = this.#cache.get(path);
    const response = await this.#request("GET", path, cached ? { "If-None-Match": cached.etag } : {}, null, signal);
    if (response.status === 304) return cached.body;
    const body = await readJson(response);
    const etag = response.headers.get("ETag");
    if (etag) this.#cache.set(path, { etag, body });
    return body;
  }

  /** Fetch plain text. */
  async text(path) {
    const response = await this.#request("GET", path, { Accept: "*/*" });
    return response.text().catch((error) => {
      throw toApiError(error);
    });
  }

  /** Fetch JSON that is too large to cache, and that the node may have to get from elsewhere. */
  async getOnce(path) {
    return readJson(await this.#request("GET", path, {}, null, AbortSignal.timeout(COMMAND_TIMEOUT_MS)));
  }

  /** Fetch a file of any size as a Blob, which the browser may keep on disk. */
  async blob(path) {
    const response = await this.#request("GET", path, { Accept: "*/*" }, null, null);
    return response.blob().catch(() => {
      throw new ApiError(0, "the connection broke");
    });
  }

  /** Send a POST request with an optional JSON body. */
  async post(path, body = null, headers = {}) {
    const [type, text] = body === null ? [{}, null] : [{ "Content-Type": "application/json" }, JSON.stringify(body)];
    const signal = AbortSignal.timeout(COMMAND_TIMEOUT_MS);
    return readJson(await this.#request("POST", path, { ...type, ...headers }, text, signal));
  }

  /** Read an event stream and reconnect until `signal` aborts. `onMessage` receives {event, data, id}.
   *
   * Returns when `onMessage` returns "stop", and throws an ApiError on a 4xx status.
   * `onConnection` receives true after a connect, and false unless a working stream resumes at the first try. */
  async follow(path, { signal, onMessage, onConnection = () => {} }) {
    let lastId = null;
    for (let tries = 0; !signal.aborted; tries += 1) {
      const connection = new AbortController();
      const stop = () => connection.abort();
      let hasWorked = false;
      signal.addEventListener("abort", stop, { once: true });
      try {
        const headers = { Accept: "text/event-stream", ...(lastId === null ? {} : { "Last-Event-ID": lastId }) };
        const response = await this.#request("GET", path, headers, null, connection.signal);
        onConnection(true);
        for await (const message of readMessages(response.body, () => connection.abort())) {
          [tries, hasWorked] = [0, true];
          if (message.id !== null) lastId = message.id;
          if (message.event !== "ping" && onMessage(message) === "stop") return;
        }
      } catch (error) {
        if (error instanceof ApiError && error.status >= 400 && error.status < 500) throw error;
      } finally {
        signal.removeEventListener("abort", stop);
        connection.abort();
      }
      if (signal.aborted) return;
      if (!hasWorked) onConnection(false);
      await sleep(RECONNECT_DELAYS_MS[Math.min(tries, RECONNECT_DELAYS_MS.length - 1)], signal);
    }
  }

  async #request(method, path, headers, body = null, signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)) {
    const token = this.token;
    // Authorization is left to the browser, which may need it for the password of a proxy.
    const allHeaders = {
      Accept: "application/json",
      "X-Requested-With": "cronstable",
      ...headers,
      ...(token ? { "X-Cronstable-Token": toHeaderValue(token) } : {}),
    };
    let response;
    try {
      response = await fetch(new URL(path, this.#base), {
        method,
        headers: allHeaders,
        body,
        signal,
        cache: "no-store",
        credentials: "same-origin",
        redirect: "manual", // only a proxy redirects, to its sign-in page
      });
    } catch (error) {
      throw toApiError(error);
    }
    const failure = await findFailure(response);
    if (!failure) return response;
    if (failure.status === 401 && token === this.token) this.dispatchEvent(new Event("unauthorized"));
    throw failure;
  }
}

/** Escape what fetch would refuse to send, such as a pasted curly quote. The node then refuses the wrong token. */
function toHeaderValue(token) {
  return token.toWellFormed().replace(/[^ -~]/gu, encodeURIComponent);
}

/** Return the ApiError that a response stands for, or null. */
async function findFailure(response) {
  const { ok, status, type, headers } = response;
  const isSignInPage = type === "opaqueredirect" || (ok && headers.get("Content-Type")?.startsWith("text/html"));
  if (isSignInPage) return new ApiError(403, PROXY_REFUSAL);
  if (ok || status === 304) return null;
  const problem = (await response.json().catch(() => null)) ?? {};
  const reason = typeof problem.error === "string" ? problem.error : null;
  // Behind a proxy with a password, the node asks for a token with 403. A proxy's own 401 does not have this code.
  if (problem.code === "token-needed") return new ApiError(401, reason);
  if (status === 401 || (status === 403 && !reason)) return new ApiError(403, PROXY_REFUSAL);
  return new ApiError(status, reason ?? `status ${status}`, problem);
}

/** Read a JSON body. Throws an ApiError if the connection breaks. */
async function readJson(response) {
  try {
    return await response.json();
  } catch (error) {
    throw toApiError(error);
  }
}

function toApiError(error) {
  return new ApiError(0, error.name === "TimeoutError" ? "the node does not answer" : "the node cannot be reached");
}

/** Yield the messages of a text/event-stream (HTML standard, 9.2.6). A comment becomes a `ping` event. */
async function* readMessages(body, onTimeout) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  let message = createMessage();
  try {
    for (;;) {
      const timer = setTimeout(onTimeout, STREAM_TIMEOUT_MS);
      const { done, value } = await reader.read().finally(() => clearTimeout(timer));
      if (done) return;
      const lines = (rest + value).split(/\r\n|\n|\r(?!$)/);
      rest = lines.pop();
      for (const line of lines) {
        if (line === "") {
          if (message.event !== "message" || message.data.length) yield { ...message, data: message.data.join("\n") };
          message = createMessage(message.id);
        } else if (line.startsWith(":")) {
          yield { event: "ping", data: "", id: null };
        } else {
          parseField(message, line);
        }
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

function createMessage(id = null) {
  return { event: "message", data: [], id };
}

function parseField(message, line) {
  const colon = line.indexOf(":");
  const name = colon < 0 ? line : line.slice(0, colon);
  const value = colon < 0 ? "" : line.slice(colon + 1).replace(/^ /, "");
  if (name === "data") message.data.push(value);
  else if (name === "event") message.event = value;
  else if (name === "id") message.id = value;
}

/** Resolve after `delay` milliseconds, or when `signal` aborts. */
export function sleep(delay, signal) {
  return new Promise((resolve) => {
    setTimeout(resolve, delay);
    signal?.addEventListener("abort", resolve, { once: true });
  });
}

/** Return the API path of a job, with its name percent-encoded. */
export function jobPath(name, rest = "") {
  return `jobs/${encodeURIComponent(name)}${rest}`;
}
