/** Opens the HTTP API's listening socket, with connection limits and optional TLS. */

import { unwatchFile, watchFile } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer, type RequestListener } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { createSecureContext } from 'node:tls'
import type { Endpoint } from '../adapters/network/addresses.ts'
import { CONNECTION_TIMEOUTS, limitConnections, listen, urlOf } from '../adapters/system/http-server.ts'
import { setTimer } from '../adapters/system/native-time.ts'
import type { TlsFiles } from '../api/contracts/server.ts'
import { CarillonError } from '../errors.ts'
import { decodeLeniently } from '../lib/decode.ts'
import { handleParserErrors } from './error-responses.ts'
import { STREAMS_MAX } from './event-streams.ts'

export interface ListeningServer {
  readonly url: string
  /** Closes idle connections immediately, and active ones after their response or a timeout. */
  close(): Promise<void>
}

interface ListeningOptions {
  readonly listener: RequestListener
  /** Returns the number of open event streams. */
  readonly streams: () => number
  readonly tls?: TlsFiles | undefined
}

/** Maximum concurrent connections, excluding event streams. */
const CONNECTIONS_MAX = 1000
/** Requests that are still open this long after close() are aborted, ms. */
const CLOSE_TIMEOUT_MS = 2000

/** Starts listening. Rejects with LISTEN_FAILED, or with INVALID if the TLS files are unusable. */
export async function listenAt(
  address: Endpoint,
  { listener, streams, tls }: ListeningOptions,
): Promise<ListeningServer> {
  const options = {
    ...CONNECTION_TIMEOUTS,
    // The request listener rejects a missing Host header itself, with an explanation.
    requireHostHeader: false,
  }
  const secure =
    tls === undefined ? undefined : createTlsServer({ ...options, ...(await readTls(tls)) }, listener)
  const server = secure ?? createServer(options, listener)
  handleParserErrors(server)
  // Event streams have their own quota, because they are long-lived and must not crowd out other requests.
  server.maxConnections = CONNECTIONS_MAX + STREAMS_MAX
  const endIdle = limitConnections(server, CONNECTIONS_MAX, streams)
  await listen(server, address, 'The HTTP API', ' (`carillon up --http 0` picks a free port)')
  const stopWatching = tls && secure && watchFiles(tls, files => secure.setSecureContext(files))
  return {
    url: urlOf(server, address.host, secure === undefined ? 'http' : 'https'),
    async close() {
      stopWatching?.()
      const closed = new Promise<void>(resolve => server.close(() => resolve()))
      endIdle()
      const forceClose = setTimer(CLOSE_TIMEOUT_MS, () => server.closeAllConnections())
      await closed
      forceClose.cancel()
    },
  }
}

// --- TLS reloading. The certificate and key are reloaded when their files change. A renewal writes the files one at a
// time, so a mismatched pair is ignored and the current pair stays in use.

interface TlsCredentials {
  readonly cert: Buffer
  readonly key: Buffer
}

/** The files are polled by path, because a renewal often replaces a symbolic link. */
const TLS_POLL_MS = 2000

/** Reads and validates the certificate and key. Rejects with an INVALID error that names the file. */
async function readTls(files: TlsFiles): Promise<TlsCredentials> {
  const [cert, key] = await Promise.all([read(files, 'cert'), read(files, 'key')])
  try {
    createSecureContext({ cert, key })
  } catch (cause) {
    const why = (cause as Error).message
    throw new CarillonError(
      'INVALID',
      `http.cert ${files.cert} and http.key ${files.key} are not a matching certificate and key in PEM format: ${why}`,
      { field: 'http.cert', cause },
    )
  }
  return { cert, key }
}

/** Calls `onChange` with each new valid certificate and key. Returns a function that stops watching. */
function watchFiles(files: TlsFiles, onChange: (texts: TlsCredentials) => void): () => void {
  const reload = (): void => {
    readTls(files).then(onChange, () => undefined)
  }
  const paths = [files.cert, files.key]
  for (const path of paths) watchFile(path, { interval: TLS_POLL_MS, persistent: false }, reload)
  return () => {
    for (const path of paths) unwatchFile(path, reload)
  }
}

async function read(files: TlsFiles, field: 'cert' | 'key'): Promise<Buffer> {
  try {
    // Strip any byte order mark, which would hide the first PEM line from OpenSSL.
    return Buffer.from(decodeLeniently(await readFile(files[field])))
  } catch (cause) {
    throw new CarillonError('INVALID', `Cannot read http.${field}: ${(cause as Error).message}`, {
      field: `http.${field}`,
      cause,
    })
  }
}
