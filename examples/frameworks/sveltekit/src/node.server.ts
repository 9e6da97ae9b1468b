import { setTimeout } from 'node:timers/promises'
import type { Run } from 'carillon'
import { sharedNode } from 'carillon/shared'

async function remind(run: Run<{ to: string }>) {
  console.log(`reminding ${run.payload.to}`)
  await setTimeout(1000) // simulates sending an email
  return `reminded ${run.payload.to}`
}

export const getNode = sharedNode({ dataDir: './data', handlers: { remind } })
