/** A listening server for the API: its address, the limits of its connections, and TLS by the files of a certificate. */

import { unwatchFile, watchFile } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer, type RequestListener, type Server } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { createSecureContext } from 'node:tls'
import type { Endpoint } from '../adapters/network/addresses.ts'
import { addressText, boundConnections, CONNECTION_TIMES, urlOf } from '../adapters/system/http-server.ts'
import type { TlsFiles } from '../api/contracts/server.ts'
import { CarillonError } from '../errors.ts'
import { linesOfFile } from '../lib/text.ts'
import { answerParserErrors } from './error-answers.ts'
import { STREAMS_MAX } from './event-streams.ts'

export interface Listening {
  readonly url: string
  /** Ends idle connections now, and the others when they are answered, but with a limit. */
  close(): Promise<void>
}

interface ListeningOptions {
  readonly listener: RequestListener
  /** Connections that watch events. */
  readonly streams: () => number
  readonly tls?: TlsFiles | undefined
}

/** Connections at once; further ones are dropped. */
const CONNECTIONS_MAX = 1000
/** Requests that are still open this long after close() are aborted, ms. */
const CLOSE_MS = 2000

/** Rejects with LISTEN_FAILED, and with INVALID for the files of a certificate. */
export async function listenAt(
  address: Endpoint,
  { listener, streams, tls }: ListeningOptions,
): Promise<Listening> {
  const options = {
    ...CONNECTION_TIMES,
    // The listener refuses it with a reason.
    requireHostHeader: false,
  }
  const secure =
    tls === undefined ? undefined : createTlsServer({ ...options, ...(await readTls(tls)) }, listener)
  const server = secure ?? createServer(options, listener)
  answerParserErrors(server)
  // Those that watch events are counted apart: they stay, and must not keep others out.
  server.maxConnections = CONNECTIONS_MAX + STREAMS_MAX
  const endIdle = boundConnections(server, CONNECTIONS_MAX, streams)
  await listen(server, address)
  const stopWatching = tls && secure && watchFiles(tls, files => secure.setSecureContext(files))
  return {
    url: urlOf(server, address.host, secure === undefined ? 'http' : 'https'),
    async close() {
      stopWatching?.()
      const closed = new Promise<void>(resolve => server.close(() => resolve()))
      endIdle()
      const cut = setTimeout(() => server.closeAllConnections(), CLOSE_MS)
      await closed
      clearTimeout(cut)
    },
  }
}

const WHY: Readonly<Record<string, string>> = {
  EADDRINUSE:
    'the port is already in use. Stop the other process, or choose another port (`carillon up --http 0` picks a free port).',
  EACCES: 'permission denied. Choose a port of 1024 or higher.',
  EADDRNOTAVAIL: 'the address does not belong to this machine. Use a local address, such as 127.0.0.1.',
  ENOTFOUND: 'the host name was not found. Use a local address, such as 127.0.0.1.',
}

function listen(server: Server, { host, port }: Endpoint): Promise<void> {
  return new Promise((resolve, reject) => {
    const failed = (error: NodeJS.ErrnoException): void => {
      const why = WHY[error.code ?? ''] ?? error.message
      reject(
        new CarillonError(
          'LISTEN_FAILED',
          `The HTTP API cannot listen on ${addressText(host, port)}: ${why}`,
          {
            cause: error,
          },
        ),
      )
    }
    server.once('error', failed)
    // Otherwise Node's cluster would share one port between all its processes, and pass a call to any of them.
    server.listen({ port, host, exclusive: true }, () => {
      server.off('error', failed)
      resolve()
    })
  })
}

// --- The certificate of the API and its key, in files that others renew: they are read again when they change. The two
// are written one after the other, so a pair that does not fit is left alone until the next change; the one in use
// stays.

interface TlsTexts {
  readonly cert: Buffer
  readonly key: Buffer
}

/** The files are looked at so often, ms. By their paths: renewed ones are often links to others. */
const LOOK_MS = 2000

/** Rejects with INVALID, naming the file. */
async function readTls(files: TlsFiles): Promise<TlsTexts> {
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

/** Calls `changed` with each new pair that fits. Returns what ends that. */
function watchFiles(files: TlsFiles, changed: (texts: TlsTexts) => void): () => void {
  const look = (): void => {
    readTls(files).then(changed, () => undefined)
  }
  const paths = [files.cert, files.key]
  for (const path of paths) watchFile(path, { interval: LOOK_MS, persistent: false }, look)
  return () => {
    for (const path of paths) unwatchFile(path, look)
  }
}

async function read(files: TlsFiles, field: 'cert' | 'key'): Promise<Buffer> {
  try {
    // Editors put a byte order mark before the first line, which OpenSSL would not find then.
    return Buffer.from(linesOfFile(await readFile(files[field]), field))
  } catch (cause) {
    throw new CarillonError('INVALID', `Cannot read http.${field}: ${(cause as Error).message}`, {
      field: `http.${field}`,
      cause,
    })
  }
}
