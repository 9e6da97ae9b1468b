/** The task inbox on Redis. Like a slot's entries, it is a sorted set of IDs and a hash of values. */

import { plainBytes } from '../../../../lib/bytes.ts'
import type { InboxTable } from '../../../../ports/inbox.ts'
import { PAGE_BYTES } from '../database-store.ts'
import { READ_PAGE_SCRIPT } from './scripts.ts'
import type { Server } from './server.ts'

const INSERT_SCRIPT = `redis.call('hset', KEYS[2], ARGV[1], ARGV[2])
redis.call('zadd', KEYS[1], 0, ARGV[1])`
const DELETE_SCRIPT = `redis.call('zrem', KEYS[1], unpack(ARGV))
redis.call('hdel', KEYS[2], unpack(ARGV))`

export function redisInbox(server: Server): InboxTable {
  const keys = [server.key('mesh', 'inbox-keys'), server.key('mesh', 'inbox-values')]
  return {
    insert: async ({ id, bytes }) => void (await server.run(INSERT_SCRIPT, keys, [id, bytes])),
    page: async (after, max) => {
      const [, ...page] = await server.run<Buffer[]>(READ_PAGE_SCRIPT, keys, [
        `(${after}`,
        '+',
        max,
        PAGE_BYTES,
        '',
      ])
      return Array.from({ length: page.length / 2 }, (_, at) => ({
        id: String(page[2 * at]),
        bytes: plainBytes(page[2 * at + 1] as Buffer),
      }))
    },
    delete: async ids => void (await server.run(DELETE_SCRIPT, keys, ids)),
  }
}
