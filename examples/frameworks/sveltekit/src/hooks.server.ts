import { building, dev } from '$app/env'
import { getNode } from './node.server'

export async function init() {
  if (building) return
  const node = await getNode()
  await node.schedule({ id: 'daily', name: 'remind', payload: { to: 'team' }, cron: '0 9 * * *' })
  if (dev) return
  node.closed.catch(() => process.exit(1))
  // adapter-node closes its server on these signals. Open dashboards would keep the server from closing.
  for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => node.closeDashboard())
  process.once('sveltekit:shutdown', () => node.close())
}
