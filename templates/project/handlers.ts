import type { Run, TaskOptions } from 'carillon'

/** Each exported function is a handler. After a crash a handler may run again with the same `run.idempotencyKey`. */
export async function greet(run: Run<{ name: string }>): Promise<string> {
  run.log('greeting', run.payload.name)
  return `hello, ${run.payload.name}`
}

/** Every node schedules these tasks at startup. The ids prevent duplicates. */
export const tasks = [
  { id: 'pulse', name: 'greet', payload: { name: 'world' }, every: '5s' },
  { id: 'morning', name: 'greet', payload: { name: 'team' }, cron: '0 9 * * 1-5', tz: 'Europe/Paris' },
] as const satisfies readonly TaskOptions[]
