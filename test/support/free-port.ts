/** Allocates local ports for test servers. */

import { createServer } from 'node:net'

/** Each vitest worker has its own port range, because a returned port may stay unbound for seconds. */
const LANE = Number(process.env.VITEST_POOL_ID ?? 0) % 5
/** The range lies below the ephemeral ports, which an outgoing connection could take before the server binds. */
const PORTS = { from: 12_000 + 4000 * LANE, to: 16_000 + 4000 * LANE }
/** The gap between returned ports. Data directory slots use the ports that follow. */
const APART = 8
/** The PID spreads concurrent processes across the range. */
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
