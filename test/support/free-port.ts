/** Ports of this machine for servers of tests. */

import { createServer } from 'node:net'

/** Each of vitest's processes has ports of its own: one that is returned may stay free for seconds. */
const LANE = Number(process.env.VITEST_POOL_ID ?? 0) % 5
/** Below those that systems give to outgoing connections: one of these may be taken again before it is listened at. */
const PORTS = { from: 12_000 + 4000 * LANE, to: 16_000 + 4000 * LANE }
/** Slots of a data directory take the ports behind it. */
const APART = 8
/** Processes that ask at the same time begin far from each other. */
let nextPort = PORTS.from + ((process.pid * 101) % (PORTS.to - PORTS.from))

/** A free port of 127.0.0.1 that this process has not returned lately. */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = nextPort
    nextPort = port + APART < PORTS.to ? port + APART : PORTS.from
    if (await isFree(port)) return port
  }
}

async function isFree(port: number): Promise<boolean> {
  const server = createServer()
  const isFree = await new Promise<boolean>(resolve => {
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => resolve(true))
  })
  if (isFree) await new Promise(resolve => server.close(resolve))
  return isFree
}
