/** A node process for the incident test. Runs fail until a shared file exists, and then append a line to that file. */

import { existsSync, openSync, writeSync } from 'node:fs'
import { createNode, type Run } from '../../src/index.ts'
import { inMemoryByDefault } from '../support/in-memory.ts'
import '../support/bundled-threads.ts'

const { retriesFile, ...options } = JSON.parse(process.argv[2] as string)
let retries: number | undefined
// Capturing and storing 50,000 stack traces would only slow the test down.
Error.stackTraceLimit = 0

function send({ payload }: Run<{ order: number; card?: string }>): void {
  if (retries === undefined && existsSync(retriesFile)) retries = openSync(retriesFile, 'a')
  if (retries !== undefined) writeSync(retries, `${payload.order}\n`)
  else if (payload.card === 'expired') throw new Error('The card has expired')
  else throw new Error(`The template for order ${payload.order} is missing`)
}

const node = await createNode(
  inMemoryByDefault({ ...options, log: false, handlers: { invoice: send, receipt: send } }),
)
console.log(JSON.stringify({ url: node.http?.url, address: node.address }))
