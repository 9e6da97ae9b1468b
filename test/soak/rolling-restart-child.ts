/** A node that rolling-restart.ts restarts. It schedules tasks on request, and logs every handler invocation. */

import { openSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createNode, type Run, type TaskOptions } from '../../src/index.ts'
import type { HandlerEvent } from './rolling-restart-checker.ts'
import '../support/bundled-threads.ts'

export interface NodeSettings {
  readonly dataDir: string
  readonly listen: string
  readonly join: readonly string[]
  /** The file that receives one HandlerEvent per line. */
  readonly log: string
}

export type NodeRequest =
  | { readonly do: 'schedule'; readonly task: TaskOptions }
  | { readonly do: 'task'; readonly id: string }
  | { readonly do: 'status' }

const HANDLER_MS_MAX = 500

const { dataDir, listen, join, log } = JSON.parse(process.argv[2] as string) as NodeSettings
const file = openSync(log, 'a')
let invocations = 0

/** Writes each line with one synchronous call, because the processes share the file. */
function note(event: HandlerEvent): void {
  writeSync(file, `${JSON.stringify(event)}\n`)
}

async function work(run: Run<{ hasFollowUp: boolean }>): Promise<void> {
  const invocation = { task: run.taskId, invocation: `${process.pid}-${invocations++}` }
  note({ type: 'start', ...invocation, at: Date.now() })
  await sleep(Math.random() * HANDLER_MS_MAX)
  if (run.payload.hasFollowUp) run.schedule({ name: 'followUp', payload: invocation })
  note({ type: 'end', ...invocation, at: Date.now() })
}

function followUp({ payload }: Run<{ task: string; invocation: string }>): void {
  note({ type: 'follow-up', ...payload, at: Date.now() })
}

const node = await createNode({
  ...{ dataDir, listen, join, mesh: { secret: 'what only the soak knows', expect: join.length + 1 } },
  monitor: '127.0.0.1:0',
  signals: true,
  handlers: { work, followUp },
})

async function respond(request: NodeRequest): Promise<unknown> {
  if (request.do === 'status') return node.status()
  if (request.do === 'task') return node.task(request.id)
  await node.schedule(request.task as never)
  return null
}

process.on('message', ({ number, request }: { number: number; request: NodeRequest }) => {
  respond(request).then(
    value => process.send?.({ number, value }),
    (error: Error) => process.send?.({ number, error: error.message }),
  )
})
process.once('disconnect', () => process.exit(1))
process.send?.({ number: 0, value: node.monitor?.url })
