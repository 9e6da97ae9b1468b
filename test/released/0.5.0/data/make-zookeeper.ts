/** Writes zookeeper.json.gz: the znodes that a node has left in ZooKeeper, and the tasks that it had. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { adminOf, ZooKeeperServer } from '../../../support/zookeeper-server.ts'
import { fill } from '../../0.3.0/data/make-databases.ts'

const FILE = join(import.meta.dirname, 'zookeeper.json.gz')

if (import.meta.main) {
  const server = await ZooKeeperServer.start()
  try {
    const url = server.database()
    const tasks = await fill(url)
    const admin = await adminOf(server.port)
    const znodes = []
    for (const path of await admin.tree(new URL(url).pathname))
      znodes.push({ path, data: (await admin.read(path))?.toString('base64') ?? '' })
    await admin.close()
    writeFileSync(FILE, gzipSync(JSON.stringify({ tasks, znodes }), { level: 9 }))
  } finally {
    await server.stop()
  }
}
