import { AsyncLocalStorage } from 'node:async_hooks'
import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { type Handler, type Middleware, NonRetryableError, RateLimitError } from '../../src/index.ts'
import { meshOf } from './meshes.ts'

const context = new AsyncLocalStorage<string | undefined>()
const fail = (): never => {
  throw new Error('broken')
}

/** A mesh whose middleware logs each attempt, and puts the task's user into `context`. */
async function logged() {
  const log: string[] = []
  const middleware: Middleware = async (run, next) => {
    await setImmediate()
    log.push(run.isLastAttempt ? 'last' : 'start')
    try {
      const result = await context.run(run.meta.user, next)
      log.push(run.isSuspended ? 'suspended' : `returned ${result}`)
    } catch (error) {
      log.push('threw')
      throw error
    }
  }
  const mesh = await meshOf({ middleware: [middleware] })
  const note = (what: string) => () => void log.push(`${what} as ${context.getStore()}`)
  const start = async (handler: Handler, retry = 2) => {
    mesh.node.handle('job', handler)
    const task = await mesh.node.schedule({ name: 'job', retry, meta: { user: 'ann' } })
    await mesh.advance('1m')
    return task
  }
  return { mesh, log, note, start }
}

test('middleware wraps every attempt in the order in which it was added', async () => {
  const { mesh, log, start } = await logged()
  mesh.node.use(async (_, next) => `${await next()}!`)
  const task = await start(run => (run.attempt === 1 ? fail() : context.getStore()))
  expect(log).toEqual(['start', 'threw', 'last', 'returned ann!'])
  expect(await task.result()).toBe('ann!')
})

test.each<[string, Middleware, string, number]>([
  ['skips the handler', () => 'cached', 'completed', 0],
  ['catches the error', (_, next) => next().catch(() => undefined), 'completed', 1],
  ['does not await next()', (_, next) => void next(), 'failed', 2],
  ['calls next() twice', (_, next) => next().catch(next), 'failed', 1],
  ['throws', fail, 'failed', 0],
])('middleware that %s determines the outcome', async (_, middleware, state, calls) => {
  const { mesh, start } = await logged()
  mesh.node.use(middleware)
  const { id } = await start(fail)
  expect(await mesh.node.runs(id)).toMatchObject([{ state }])
  expect(mesh.ran('job')).toHaveLength(calls)
})

test('a suspension ends next(), and compensation runs inside next()', async () => {
  const { log, note, start } = await logged()
  const task = await start(async run => {
    await run.step('book', note('book'), { undo: note('undo') })
    await run.sleep('30s')
    await run.step('pay', note('pay'))
    fail()
  }, 1)
  expect(log).toEqual(['last', 'book as ann', 'suspended', 'last', 'pay as ann', 'undo as ann', 'threw'])
  await expect(task.result()).rejects.toThrow('broken')
})

test('an error that middleware makes final starts compensation in the context of the handler', async () => {
  const { mesh, log, note, start } = await logged()
  mesh.node.use((_, next) => next().catch(() => Promise.reject(new NonRetryableError('final'))))
  await start(run => run.step('book', () => 1, { undo: note('undo') }).then(fail))
  expect(log).toEqual(['start', 'threw', 'undo as ann'])
})

test('the clean-up of a cancelled workflow has its middleware and meta', async () => {
  const { mesh, log, note, start } = await logged()
  const task = await start(async run => {
    await run.step('book', () => 1, { undo: note('undo') })
    await run.waitFor('never').finally(() => run.step('release', note('release'), { always: true }))
  })
  await mesh.node.cancel(task.id)
  await mesh.advance('1m')
  expect(log).toEqual(['start', 'suspended', 'last', 'release as ann', 'undo as ann', 'threw'])
})

test('a wait that lost a race does not suspend the run while its middleware finishes', async () => {
  const { mesh, start } = await logged()
  mesh.node.use((_, next) => next().finally(() => mesh.sleep('40s')))
  const { id } = await start(run => Promise.race([run.waitFor('never'), run.step('quick', () => 7)]))
  expect(await mesh.node.runs(id)).toMatchObject([{ state: 'completed', result: 7 }])
})

test('each run of a batch passes through the middleware with its own outcome', async () => {
  const { mesh, log, note } = await logged()
  mesh.node.use((run, next) => (run.payload === 0 ? 'skipped' : next()))
  await mesh.node.schedule(
    [0, 1, 2].map(payload => ({ name: 'job', payload, retry: 1, meta: { user: 'ann' } })),
  )
  mesh.node.handle('job', runs => note(`${runs.length} runs`)() ?? ['one', new Error('two')], { batch: 3 })
  await mesh.advance('1s')
  expect(log.filter(line => line !== 'last').sort()).toEqual([
    '2 runs as undefined',
    'returned one',
    'returned skipped',
    'threw',
  ])
})

test('middleware that admits one run at a time does not deadlock a batch', async () => {
  const mesh = await meshOf()
  let isLocked = false
  mesh.node.use(async (_, next) => {
    while (isLocked) await mesh.sleep(10)
    isLocked = true
    await next()
    isLocked = false
  })
  await mesh.node.schedule([{ name: 'job' }, { name: 'job' }, { name: 'job' }])
  mesh.node.handle('job', () => undefined, { batch: 3 })
  await mesh.advance('1s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(3)
})

test('invalid middleware and meta options are rejected', async () => {
  await expect(meshOf({ middleware: fail as never })).rejects.toThrow('an array of functions')
  await expect(meshOf({ meta: {} as never })).rejects.toThrow('a function that returns')
  const { node } = await meshOf()
  expect(() => node.use(5 as never)).toThrow('middleware is 5')
})

test.each([
  { error: new Error('again'), retry: 2, finals: [false], backoffs: 1 },
  { error: new Error('stop'), retry: 2, finals: [true], backoffs: 1 },
  { error: new NonRetryableError('bad'), retry: 2, finals: [true], backoffs: 0 },
  { error: new RateLimitError(), retry: 1, finals: [false], backoffs: 0 },
])('isLastAttempt says whether a failure is final: $error.message', async ({ error, retry, ...expected }) => {
  for (const thrower of ['handler', 'middleware']) {
    const seen = { finals: [] as boolean[], backoffs: 0 }
    const mesh = await meshOf()
    const act = (who: string) =>
      who === thrower && seen.finals.length === 0 ? Promise.reject(error) : undefined
    mesh.node.use((run, next) =>
      next().catch(thrown => {
        seen.finals.push(run.isLastAttempt)
        throw thrown
      }),
    )
    mesh.node.use((_, next) => act('middleware') ?? next())
    const backoff = () => {
      seen.backoffs++
      return error.message !== 'stop' && 10
    }
    mesh.node.handle('job', () => act('handler'), { backoff })
    await mesh.node.schedule({ id: 'a', name: 'job', retry })
    await mesh.advance('5s')
    expect(seen).toEqual(expected)
    expect(await mesh.node.runs('a')).toMatchObject([{ state: seen.finals[0] ? 'failed' : 'completed' }])
  }
})

test('compensation runs inside the middleware if backoff ends the retries', async () => {
  const { mesh, log, note } = await logged()
  mesh.node.handle('job', run => run.step('a', () => 1, { undo: note('undo') }).then(fail), {
    backoff: () => false,
  })
  await mesh.node.schedule({ name: 'job', meta: { user: 'ann' } })
  await mesh.advance('5s')
  expect(log).toEqual(['start', 'undo as ann', 'threw'])
})

test.each(['failure', 'cancellation'])(
  'compensation after a %s outlasts rate limits longer than the timeout',
  async cause => {
    const mesh = await meshOf()
    const log: string[] = []
    const limited = (who: string): never => {
      log.push(who)
      throw new RateLimitError({ retryAfter: '1m' })
    }
    mesh.node.use((_, next) => (log.length === 1 ? limited('middleware') : next()))
    mesh.node.handle('job', async run => {
      await run.step('a', () => 1, { undo: () => log.push('a') })
      await run.step('b', () => 1, { undo: () => (log.length === 0 ? limited('undo') : log.push('b')) })
      await (cause === 'failure' ? fail() : run.sleep('1h'))
    })
    await mesh.node.schedule({ id: 'a', name: 'job', retry: false, timeout: '5s' })
    await mesh.advance('1s')
    if (cause === 'cancellation') await mesh.node.cancel('a')
    await mesh.advance('50s')
    expect(log).toEqual(['undo'])
    await mesh.advance('2m')
    expect(log).toEqual(['undo', 'middleware', 'b', 'a'])
    expect(await mesh.node.runs('a')).toMatchObject([
      cause === 'failure' ? { state: 'failed', error: { message: 'broken' } } : { state: 'cancelled' },
    ])
  },
)

test('a compensated failure stays final if middleware replaces it with a rate limit error', async () => {
  const mesh = await meshOf()
  const seen: boolean[] = []
  mesh.node.use((run, next) => next().finally(() => seen.push(run.isLastAttempt)))
  mesh.node.use((_, next) => next().catch(() => Promise.reject(new RateLimitError())))
  mesh.node.handle('job', run => run.step('a', () => 1, { undo: () => 1 }).then(fail))
  await mesh.node.schedule({ id: 'a', name: 'job', retry: false })
  expect([(await mesh.until(mesh.node.result('a'))).state, seen]).toEqual(['failed', [true]])
})
