/** A rolling upgrade can replace machines, so an empty node of either version must be able to join a mesh of the other. */

import { join } from 'node:path'
import { fits, freeAddress, group, load, runGroups, same, unpackBaseline } from '../shared/kit.mjs'

const versions = { released: await load(join(unpackBaseline(), 'dist/index.js')), current: await load() }
/** The released version uses memory by default, and rejects `store: 'memory'`. */
const inMemory = { released: {}, current: { store: 'memory' } }
const mesh = { secret: 'the secret of the join check' }

for (const [founder, joiner] of [
  ['released', 'current'],
  ['current', 'released'],
])
  group(`a ${joiner} node and a ${joiner} client join a ${founder} mesh`, async () => {
    const listen = await freeAddress()
    const first = await versions[founder].createNode({ ...inMemory[founder], mesh, listen, log: false })
    const task = await first.schedule({ name: 'echo', payload: 7 })
    const options = { mesh, join: [listen], log: false }
    const client = await versions[joiner].createClient(options)
    const handlers = { echo: run => run.payload }
    const second = await versions[joiner].createNode({
      ...inMemory[joiner],
      ...options,
      listen: await freeAddress(),
      handlers,
    })
    fits(await client.result(task.id), { result: 7 }, 'the run')
    same((await first.status()).mesh.stores.length, 2, 'the number of members')
    for (const each of [client, second, first]) await each.close()
  })

await runGroups()
