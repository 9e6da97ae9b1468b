/** The options that a node passes to its HTTP server, and the handles that it gets back. */

export interface HttpServer {
  readonly url: string
  /** The plain HTTP URL for callers on this machine. */
  readonly localUrl: string
  /** Stops accepting requests, waits for in-flight requests and closes the server. Safe to call twice. */
  close(): Promise<void>
}

/** Paths of PEM files. The `cert` file includes any intermediate certificates. */
export interface TlsFiles {
  readonly cert: string
  readonly key: string
}

export interface MountOptions {
  readonly authorize: ((request: object) => unknown) | undefined
  readonly token: string | undefined
  /** The mount path, without a trailing slash. */
  readonly path: string
}

export interface MountedApi {
  /** Handles a request. Writes to `response` for Node.js-style servers, and otherwise returns a Fetch API Response. */
  handle(request: object, response: object | undefined): Promise<Response | undefined>
  /** Ends event streams and long polls, and rejects further requests. */
  close(): void
}
