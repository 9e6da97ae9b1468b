/** The contract of Topics, over the connections of a Network. */

import { afterEach, describe, expect, test } from 'vitest'
import type { Topics } from '../../src/ports/network.ts'
import { NetworkLog } from '../support/network-log.ts'
import type { NetworkFixture } from './network.ts'

export interface TopicsFixture extends NetworkFixture {
  topicsOf(node: number): Topics
}

/** The maximum wait for an event on a fault-free network. */
const SOON_MS = 20_000

interface Heard {
  readonly topics: Topics
  readonly messages: string[]
  /** The subscriber change notifications that the node received. */
  readonly told: string[]
}

export function topicsConformance(name: string, make: (count: number) => Promise<TopicsFixture>): void {
  describe(`${name} conforms to Topics`, { concurrent: false }, () => {
    let bed: TopicsFixture
    let logs: NetworkLog[] = []

    afterEach(async () => {
      const ends = logs.splice(0).map(log => log.stop())
      await bed.pass(100)
      await Promise.all(ends)
      await bed.dispose()
    })

    async function until(what: string, predicate: () => boolean): Promise<void> {
      for (let ms = 0; ms < SOON_MS && !predicate(); ms += 5) await bed.pass(5)
      expect(predicate(), what).toBe(true)
    }

    /** Starts fully connected nodes, as in a mesh. */
    async function nodes(count: number): Promise<Heard[]> {
      bed = await make(count)
      const heard = bed.nodes.map((_, i): Heard => {
        const messages: string[] = []
        const topics = bed.topicsOf(i)
        const told: string[] = []
        topics.listen({
          subscribersChanged: (topic, isHeard) => told.push(`${topic} ${isHeard}`),
          message: (topic, bytes) => messages.push(`${topic}: ${Buffer.from(bytes).toString()}`),
        })
        return { topics, messages, told }
      })
      logs = bed.nodes.map(network => new NetworkLog(network))
      const starts = logs.map(log => log.start())
      await bed.pass(100)
      await Promise.all(starts)
      connectAll()
      await until('all are connected', areConnected)
      return heard
    }

    function connectAll(): void {
      for (const [i, log] of logs.entries()) for (let j = 0; j < i; j++) log.connect(bed.addressOf(j))
    }

    const areConnected = (): boolean =>
      logs.every(log => logs.every(other => other === log || log.isConnected(other.self)))

    const publish = ({ topics }: Heard, text: string): void => topics.publish('t', Buffer.from(text))

    test('delivers a message once to every other subscriber and to no other node', async () => {
      const all = await nodes(4)
      const [a, b, c, d] = all as [Heard, Heard, Heard, Heard]
      for (const { topics } of [a, b, c]) topics.subscribe('t')
      d.topics.subscribe('other')
      // `isHeard` is true for any one subscriber. Only delivered messages prove that every subscription has propagated.
      const greeted = ({ messages }: Heard, from: string): boolean =>
        messages.some(text => text.startsWith(`t: hello of ${from}`))
      const areGreeted = (): boolean =>
        greeted(b, 'a') && greeted(c, 'a') && [a, b, c].every(heard => greeted(heard, 'd'))
      for (let i = 0; i < 200 && !areGreeted(); i++) {
        publish(a, `hello of a ${i}`)
        publish(d, `hello of d ${i}`)
        await bed.pass(100)
      }
      expect(areGreeted(), 'all know all').toBe(true)
      await bed.pass(1500)
      for (const { messages } of all) messages.length = 0
      publish(a, 'of a')
      publish(d, 'of d')
      await until(
        'both arrive',
        () => b.messages.length >= 2 && c.messages.length >= 2 && a.messages.length > 0,
      )
      await bed.pass(1500)
      expect(a.messages).toEqual(['t: of d'])
      expect(b.messages.sort()).toEqual(['t: of a', 't: of d'])
      expect(c.messages.sort()).toEqual(['t: of a', 't: of d'])
      expect(d.messages).toEqual([])
    })

    test('tracks whether a topic has remote subscribers', async () => {
      const [a, b] = (await nodes(2)) as [Heard, Heard]
      expect(a.topics.hasSubscribers('t')).toBe(false)
      a.topics.subscribe('t')
      a.topics.subscribe('t')
      await until('the other knows', () => b.topics.hasSubscribers('t'))
      expect(a.topics.hasSubscribers('t')).toBe(false)
      a.topics.unsubscribe('t')
      await until('the other knows that, too', () => !b.topics.hasSubscribers('t'))
      publish(b, 'in vain')
      a.topics.subscribe('t')
      await until('it is there again', () => b.topics.hasSubscribers('t'))
      publish(b, 'again')
      await until('it arrives', () => a.messages.length > 0)
      expect(a.messages).toEqual(['t: again'])
      expect(b.told).toEqual(['t true', 't false', 't true'])
      expect(a.told).toEqual([])
    })

    test('does not deduplicate identical messages', async () => {
      const [a, b] = (await nodes(2)) as [Heard, Heard]
      a.topics.subscribe('t')
      await until('the other knows', () => b.topics.hasSubscribers('t'))
      publish(b, 'same')
      publish(b, 'same')
      await until('both arrive', () => a.messages.length >= 2)
      expect(a.messages).toEqual(['t: same', 't: same'])
    })

    test('a subscription survives reconnection and ends when the peer stops', async () => {
      const [a, b] = (await nodes(2)) as [Heard, Heard]
      a.topics.subscribe('t')
      await until('the other knows', () => b.topics.hasSubscribers('t'))
      const [logA, logB] = logs as [NetworkLog, NetworkLog]
      for (let i = 0; i < 3; i++) {
        const before = logB.told.length
        logA.network.disconnect(logB.self)
        await until('it is cut', () => logB.told.length > before)
        await until('they are connected again', areConnected)
        await until('the other knows again', () => b.topics.hasSubscribers('t'))
        publish(b, `${i}`)
        await until('it arrives', () => a.messages.length > i)
      }
      expect(a.messages).toEqual(['t: 0', 't: 1', 't: 2'])
      logs.splice(0, 1)
      const stopped = logA.stop()
      await until('nobody is left', () => !b.topics.hasSubscribers('t'))
      await stopped
    })
  })
}
