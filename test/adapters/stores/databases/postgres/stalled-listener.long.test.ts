import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { Database } from '../../../../../src/adapters/stores/databases/postgres/database.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'

test.runIf(hasPostgres && process.platform === 'linux')(
  'a listener that stops reading its notifications does not block vacuum for long',
  { timeout: 90_000 },
  async () => {
    const server = await PostgresServer.start()
    onTestFinished(() => server.stop())
    const serverSockets: Socket[] = []
    const proxy = createServer(near => {
      const far = connect(server.port, '127.0.0.1')
      serverSockets.push(far)
      for (const socket of [near, far]) socket.on('error', () => undefined)
      far.on('close', () => near.destroy())
      near.pipe(far).pipe(near)
    }).listen(0, '127.0.0.1')
    await once(proxy, 'listening')
    const { port } = proxy.address() as AddressInfo
    const database = await Database.of(server.url('postgres').replace(`:${server.port}`, `:${port}`))
    onTestFinished(async () => {
      for (const socket of serverSockets) socket.destroy()
      await database.close()
      proxy.close()
    })
    await database.listen('stalled', () => undefined)

    for (const socket of serverSockets) socket.unpipe().pause()
    // These 28 MB exceed the socket buffers.
    server.sql(`select count(pg_notify('stalled', n || repeat('x', 7000))) from generate_series(1, 4000) n`)
    const snapshotCount = (): string =>
      server.sql(
        `select count(*) from pg_stat_activity
         where application_name = 'carillon' and wait_event = 'ClientWrite' and backend_xmin is not null`,
      )
    await expect.poll(snapshotCount, { timeout: 10_000, interval: 200 }).toBe('1')
    await expect.poll(snapshotCount, { timeout: 60_000, interval: 2000 }).toBe('0')
  },
)
