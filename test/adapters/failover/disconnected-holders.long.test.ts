/**
 * Tests the takeover of disconnected holders on a real PostgreSQL server. The observer never trusts lease expiry, so
 * only closed sessions can cause a takeover.
 */

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { Failover } from '../../../src/adapters/failover/failover.ts'
import type { DatabaseStore } from '../../../src/adapters/stores/databases/database-store.ts'
import { databaseStore } from '../../../src/adapters/stores/databases/kinds.ts'
import { FAILOVER_RENEW_MS, type KnownSlot } from '../../../src/adapters/stores/databases/slots.ts'
import type { MemberView } from '../../../src/protocols/membership/view.ts'
import { hasPgBouncer, startPgBouncer } from '../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { TcpProxy } from '../../support/tcp-proxy.ts'

/** A holder that is silent for this long has missed every deadline of the early takeover. */
const LONG_SILENCE_MS = 2500

describe.runIf(hasPostgres)('a slot holder on PostgreSQL', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })

  afterAll(() => server?.stop())

  async function opened(url: string, port: number, name: string, renewMs: number) {
    const proxy = await TcpProxy.to(port)
    const own = Object.assign(new URL(url), { port: proxy.port, search: `application_name=${name}` })
    const store = await databaseStore(own.href, { slots: 2, renewMs })
    await store.open()
    onTestFinished(async () => {
      await store.close()
      await proxy.stop()
    })
    return { store, proxy }
  }

  function failoverOf({ shared }: DatabaseStore, taken: number[]): Failover {
    const named = (slots: readonly KnownSlot[]): KnownSlot[] =>
      slots.map(known => ({ ...known, store: `store ${known.slot}` }))
    const stores = [1, 2].map(slot => ({ store: `store ${slot}`, node: `node-${slot}`, state: 'live' }))
    return new Failover({
      shared: {
        slot: shared.slot,
        isSteady: false,
        get connectedSince() {
          return shared.connectedSince
        },
        slots: () => shared.slots().then(named),
        watchSlots: watcher => shared.watchSlots((slots, queriedAt) => watcher(named(slots), queriedAt)),
      },
      view: () => ({ isKeptOnce: true, stores }) as unknown as MemberView,
      log: () => undefined,
      start: async ({ known }) => {
        taken.push(known.slot)
        return { ended: new Promise(() => undefined), stop: async () => undefined }
      },
    })
  }

  /** Opens an observer in slot 1 and a holder in slot 2. Resolves once the observer has seen the holder renew. */
  async function pair({ holderPort = server.port, url = server.database() } = {}) {
    const observer = await opened(url, server.port, 'observer', FAILOVER_RENEW_MS)
    const holder = await opened(url, holderPort, 'holder', FAILOVER_RENEW_MS)
    const taken: number[] = []
    const failover = failoverOf(observer.store, taken)
    onTestFinished(() => failover.stop())
    const { shared } = observer.store
    const listings: KnownSlot[] = []
    shared.watchSlots(slots => listings.push(slots[1] as KnownSlot))
    const renewed = async (): Promise<void> => {
      const from = listings.length
      await expect
        .poll(() => new Set(listings.slice(from).map(({ held }) => held?.until)).size)
        .toBeGreaterThan(2)
    }
    const silent = async (): Promise<KnownSlot> => {
      const from = listings.length
      const find = () => listings.slice(from).find(({ held }) => (held?.silentMs ?? 0) > LONG_SILENCE_MS)
      await expect.poll(find).toBeDefined()
      return find() as KnownSlot
    }
    /** Disconnects the holder until its slot is taken. Starts again if a busy machine delays the observer's renewal. */
    const disconnectUntilTaken = async (): Promise<void> => {
      while (taken.length === 0) {
        const { connectedSince } = shared
        holder.proxy.isClosed = false
        await renewed()
        holder.proxy.isClosed = true
        holder.proxy.cut()
        await expect.poll(() => taken.length > 0 || shared.connectedSince !== connectedSince).toBe(true)
      }
    }
    await renewed()
    return { observer, holder, taken, listings, renewed, silent, disconnectUntilTaken }
  }

  function terminate(condition: string): number {
    return Number(
      server.sql(`select count(pg_terminate_backend(pid)) from pg_stat_activity where ${condition}`),
    )
  }

  test('loses its slot once all of its sessions stay closed', async () => {
    const { taken, listings, disconnectUntilTaken } = await pair()
    expect([taken, listings.at(-1)?.isDisconnected]).toEqual([[], false])
    await disconnectUntilTaken()
    expect(taken[0]).toBe(2)
  })

  test('keeps its slot while one of its sessions is open', async () => {
    const { holder, taken, silent } = await pair()
    holder.proxy.isClosed = true
    expect(terminate(`application_name = 'holder' and query like 'with renewed%'`)).toBe(1)
    expect([(await silent()).isDisconnected, taken]).toEqual([false, []])
  })

  test('keeps its slot while its machine is silent', async () => {
    const { holder, taken, silent } = await pair()
    holder.proxy.isClosed = true
    holder.proxy.forget()
    expect([(await silent()).isDisconnected, taken]).toEqual([false, []])
    holder.proxy.cut()
  })

  test.for(['an administrator', 'a proxy'])(
    'reconnects and renews without waiting for its timer when %s closes its sessions',
    async who => {
      const url = server.database()
      const observer = await opened(url, server.port, 'observer', FAILOVER_RENEW_MS)
      const holder = await opened(url, server.port, 'holder', 3_600_000)
      const slot = async (): Promise<KnownSlot> => (await observer.store.shared.slots())[1] as KnownSlot
      const before = await slot()
      // A holder that has not published a lock looks like a node of an earlier release.
      expect(before.isDisconnected).toBeUndefined()
      if (who === 'a proxy') holder.proxy.cut()
      else expect(terminate(`application_name = 'holder'`)).toBe(3)
      await expect.poll(async () => (await slot()).held?.until).not.toBe(before.held?.until)
      expect(await slot()).toMatchObject({ isDisconnected: false, epoch: before.epoch })
    },
  )

  test('keeps its slot if it reconnects late after a server restart', async () => {
    const { holder, taken, silent, renewed, disconnectUntilTaken } = await pair()
    holder.proxy.isClosed = true
    await server.crash()
    await server.up()
    expect([(await silent()).isDisconnected, taken]).toEqual([true, []])
    holder.proxy.isClosed = false
    await renewed()
    expect(taken).toEqual([])
    // Early takeover works again after the restart.
    await disconnectUntilTaken()
    expect(taken[0]).toBe(2)
  })

  test('keeps its slot if it reconnects late after a database failover', async () => {
    const { observer, holder, taken, silent } = await pair()
    const standby = await PostgresServer.standbyOf(server.port)
    onTestFinished(() => standby.stop())
    standby.promote()
    holder.proxy.isClosed = true
    observer.proxy.target = standby.port
    await server.crash()
    await server.up()
    expect([(await silent()).isDisconnected, taken]).toEqual([true, []])
  })

  test.runIf(hasPgBouncer)('relies on its lease behind PgBouncer, and leaves no lock there', async () => {
    const pooler = await startPgBouncer(server.port)
    onTestFinished(() => pooler.stop())
    const { holder, taken, silent } = await pair({ holderPort: pooler.port })
    // Only the observer's three sessions hold a lock.
    expect(
      server.sql(`select count(*) from pg_locks where locktype = 'advisory' and mode = 'ShareLock'`),
    ).toBe('3')
    holder.proxy.isClosed = true
    holder.proxy.cut()
    expect([(await silent()).isDisconnected, taken]).toEqual([undefined, []])
  })

  test('renews its lease if its role may not use advisory locks', async () => {
    const name = new URL(server.database()).pathname.slice(1)
    server.sql(`create role limited login; grant create on database ${name} to limited`)
    server.sql('revoke execute on function pg_try_advisory_xact_lock(bigint) from public', name)
    const { listings } = await pair({ url: server.url(name, 'limited') })
    expect(listings.at(-1)?.isDisconnected).toBeUndefined()
  })
})
