/** The options that a node passes to its HTTP server, and the handles that it gets back. */

export interface HttpServer {
  readonly url: string
  /** For this machine: without TLS. */
  readonly localUrl: string
  /** Takes no more requests, lets current ones end, and closes. Safe to call twice. */
  close(): Promise<void>
}

/** Paths of PEM files. `cert`: with the certificates between it and its root. */
export interface TlsFiles {
  readonly cert: string
  readonly key: string
}

export interface MountOptions {
  readonly authorize: ((request: object) => unknown) | undefined
  readonly token: string | undefined
  /** Without a slash at its end. */
  readonly path: string
}

export interface MountedApi {
  /** Returns the answer unless it is written to `response`. */
  answer(request: object, response: object | undefined): Promise<Response | undefined>
  /** Ends streams and waiting requests; further ones are refused. */
  close(): void
}
