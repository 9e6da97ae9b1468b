/** A node of shared-limits.ts. Its three handlers call one partner API under one limit. */

import { createNode, defineHandler, type Run } from '../../src/index.ts'
import { fetchOnce } from '../../src/integrations/guard/fetch-once.ts'

const [partner = '', dataDir = '', listen = '', ...join] = process.argv.slice(2)
const limit = { name: 'partner', rate: '20/s' }

async function call(context: Parameters<typeof fetchOnce>[0], { taskId }: Run): Promise<void> {
  const response = await fetchOnce(context, `${partner}/${taskId}`, { method: 'POST' })
  await response.text()
  if (!response.ok) throw new Error(`The partner responded with HTTP ${response.status}.`)
}

const node = await createNode({
  ...{ dataDir, listen, join, network: 'local', log: false },
  mesh: { secret: 'what only the soak knows', expect: 3 },
  handlers: {
    plain: defineHandler({ limit }, run => call(run, run)),
    weighted: defineHandler({ limit: { ...limit, cost: () => 1 } }, run => call(run, run)),
    workflow: defineHandler({ limit }, run =>
      run.step('call', step => call(step, run), { limit: 'partner' }),
    ),
  },
})
process.on('disconnect', () => void node.close().then(() => process.exit(0)))
await node.ready()
process.send?.('ready')
// Two nodes alone schedule more than the limit allows. A call may fail while another node restarts.
const tasks = (['plain', 'weighted', 'workflow'] as const).flatMap(name =>
  Array.from({ length: 4 }, () => ({ name })),
)
setInterval(() => void node.schedule(tasks).catch(() => undefined), 1000)
