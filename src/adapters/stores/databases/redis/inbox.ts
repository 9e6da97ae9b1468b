/** The task inbox on Redis. Like a slot's entries, it is a sorted set of IDs and a hash of values. */

import { plainBytes } from '../../../../lib/bytes.ts'
import type { InboxRow, InboxTable } from '../../../../ports/inbox.ts'
import { PAGE_BYTES } from '../database-store.ts'
import { READ_PAGE_SCRIPT } from './scripts.ts'
import type { Server } from './server.ts'

const INSERT_SCRIPT = `redis.call('hset', KEYS[2], ARGV[1], ARGV[2])
redis.call('zadd', KEYS[1], 0, ARGV[1])`
const DELETE_SCRIPT = `redis.call('zrem', KEYS[1], unpack(ARGV))
redis.call('hdel', KEYS[2], unpack(ARGV))`

export class RedisInbox implements InboxTable {
  readonly #server: Server
  readonly #keys: readonly string[]

  constructor(server: Server) {
    this.#server = server
    this.#keys = [server.key('mesh', 'inbox-keys'), server.key('mesh', 'inbox-values')]
  }

  async insert({ id, bytes }: InboxRow): Promise<void> {
    await this.#server.run(INSERT_SCRIPT, this.#keys, [id, bytes], 'replicated')
  }

  async page(after: string, max: number): Promise<InboxRow[]> {
    const args = [`(${after}`, '+', max, PAGE_BYTES, '']
    const [, ...page] = await this.#server.run<Buffer[]>(READ_PAGE_SCRIPT, this.#keys, args)
    return Array.from({ length: page.length / 2 }, (_, at) => ({
      id: String(page[2 * at]),
      bytes: plainBytes(page[2 * at + 1] as Buffer),
    }))
  }

  async delete(ids: readonly string[]): Promise<void> {
    await this.#server.run(DELETE_SCRIPT, this.#keys, ids, 'replicated')
  }
}
