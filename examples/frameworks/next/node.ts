import { setTimeout } from 'node:timers/promises'
import type { Run } from 'carillon'
import { sharedNode } from 'carillon/shared'

async function remind(run: Run<{ to: string }>) {
  console.log(`reminding ${run.payload.to}`)
  await setTimeout(1000) // simulates sending an email
  return `reminded ${run.payload.to}`
}

// `npm start` sets NEXT_MANUAL_SIG_HANDLE. Otherwise Next.js would exit without waiting for running handlers.
export const getNode = sharedNode({ dataDir: './data', handlers: { remind }, signals: true })

export async function start() {
  const node = await getNode()
  node.closed.catch(() => process.exit(1))
  await node.schedule({ id: 'daily', name: 'remind', payload: { to: 'team' }, cron: '0 9 * * *' })
}
