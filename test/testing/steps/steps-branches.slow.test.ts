/**
 * Parallel branches reach their steps in a different order on replay. Each receives its own result, or else the run is
 * blocked before a wrong result or side effect.
 */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { NonRetryableError } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'
import { createLimiter } from './limiter.ts'

const CUSTOMERS = ['ann', 'bob', 'eve', 'joe']

interface Tools {
  readonly run: Run
  readonly isReplay: boolean
  /** Works outside of steps. The customers finish in reverse order on replay. */
  lookUp(customer: string): Promise<void>
  charge(customer: string, name?: string, ms?: number): Promise<void>
}

type Bill = (tools: Tools) => Promise<unknown>

/** Without `crashAt`, the replay follows a sleep after the last charge. */
async function billed(bill: Bill, crashAt?: number) {
  const mesh = await meshOf({ handlers: { echo: (run: Run) => run.payload } })
  const customerByKey = new Map<string, string>()
  const wrong: string[] = []
  let invocations = 0
  const handler = async (run: Run) => {
    const isReplay = ++invocations > 1
    const order = isReplay ? CUSTOMERS.toReversed() : CUSTOMERS
    await bill({
      run,
      isReplay,
      lookUp: customer => mesh.sleep(10 + 60 * order.indexOf(customer.slice(0, 3))),
      async charge(customer, name = 'charge', ms = 5) {
        // Like a payment service, this returns the first receipt for a repeated key.
        const receipt = await run.step(name, async ({ idempotencyKey: key }) => {
          if (!customerByKey.has(key)) customerByKey.set(key, customer)
          await mesh.sleep(ms)
          return customerByKey.get(key)
        })
        if (receipt !== customer) wrong.push(`${customer} got the receipt of ${receipt}`)
      },
    })
    await run.sleep('1m')
    await run.sleep('1m')
  }
  // Carillon cannot read the other functions, because Vitest has transformed them.
  const source = `${handler}${bill}`
  handler.toString = () => source
  mesh.node.handle('bill', handler)
  await mesh.node.schedule({ id: 'a', name: 'bill' })
  if (crashAt !== undefined) {
    await mesh.advance(crashAt)
    mesh.crash(0)
    ;(await mesh.restart(0)).handle('bill', handler)
  }
  await mesh.advance('3m')
  const outcome = async () => {
    const [run] = await mesh.node.runs('a')
    const charged = [...customerByKey.values()].sort()
    expect([wrong, charged]).toEqual([[], [...new Set(charged)]])
    return run?.held?.text.includes('parallel calls share this name') ? 'blocked' : run?.state
  }
  return { mesh, handler, wrong, outcome }
}

const inParallel = (branch: (customer: string) => Promise<unknown>) => Promise.all(CUSTOMERS.map(branch))

function limited(branch: (customer: string) => Promise<unknown>) {
  const limit = createLimiter(2)
  return inParallel(customer => limit(() => branch(customer)))
}

/** Hides the caller from the stack of `work`, as many wrappers for tracing or transactions do. */
const wrapped = (work: () => Promise<unknown>) =>
  new Promise((resolve, reject) => work().then(value => resolve(value), reject))

const chargeOne = (tools: Tools, name?: string, ms?: number) => async (customer: string) => {
  await tools.lookUp(customer)
  await tools.charge(customer, name, ms)
}

function fail(): never {
  throw new Error('The lookup failed')
}

const UNAMBIGUOUS: Record<string, Bill> = {
  'branches with one step': tools => inParallel(chargeOne(tools)),
  'branches with two steps': ({ run, lookUp, charge }) =>
    inParallel(async customer => {
      await lookUp(customer)
      await charge(await run.step('load', () => customer))
    }),
  'branches with a step and a sleep': tools =>
    inParallel(customer => chargeOne(tools)(customer).finally(() => tools.run.sleep('10s'))),
  'branches that repeat a name in a loop': tools =>
    inParallel(async customer => {
      for (const month of [1, 2, 3]) await chargeOne(tools)(`${customer} ${month}`)
    }),
  'branches that repeat the name of their first step': ({ lookUp, charge }) =>
    inParallel(async customer => {
      await charge(`${customer} 1`)
      await lookUp(customer)
      await charge(`${customer} 2`)
    }),
  'branches behind a wrapper': tools => wrapped(() => inParallel(chargeOne(tools))),
  'branches in the item of a loop': async tools => {
    for await (const _ of tools.run.each('pages', () => ({ items: [1] }))) {
      await inParallel(chargeOne(tools))
      await tools.run.sleep('10s')
    }
  },
  'reordered branches with unique names': tools =>
    Promise.all(
      (tools.isReplay ? CUSTOMERS.toReversed() : CUSTOMERS).map(each =>
        chargeOne(tools, `charge ${each}`)(each),
      ),
    ),
  'a sequential loop': async tools => {
    for (const customer of CUSTOMERS) await chargeOne(tools)(customer)
  },
  'a sequential loop behind a wrapper': async tools => {
    for (const customer of CUSTOMERS) await wrapped(() => chargeOne(tools)(customer))
  },
  'a sequential loop that awaits its steps at the end': async ({ lookUp, charge }) => {
    const charges: Array<Promise<void>> = []
    for (const customer of CUSTOMERS) {
      await lookUp(customer)
      charges.push(charge(customer, 'charge', 500))
    }
    await Promise.all(charges)
  },
  'a wrapped loop whose steps win races': async ({ run, lookUp, charge }) => {
    for (const customer of CUSTOMERS)
      await wrapped(async () => {
        await lookUp(customer)
        if (await Promise.race([run.sleep('2s').then(() => true), charge(customer)])) await charge(customer)
      })
  },
  'a limiter with unique names': tools => limited(each => chargeOne(tools, `charge ${each}`)(each)),
  'a limiter whose branches await only steps': async ({ lookUp, charge }) => {
    await lookUp('ann')
    await limited(customer => charge(customer))
  },
  'a limiter with unique names whose first branch fails outside of steps': ({ run, lookUp, charge }) => {
    const limit = createLimiter(1)
    return inParallel(customer =>
      limit(async () => {
        if (customer === 'ann' && run.attempt === 1) await lookUp(customer).then(fail)
        await charge(customer, `charge ${customer}`, 200)
      }),
    )
  },
  'nested branches of which one fails': ({ run, lookUp, charge }) =>
    Promise.all(
      [1, 2].map(month =>
        inParallel(async customer => {
          await lookUp(customer)
          if (customer === 'bob' && month === 1 && run.attempt === 1) fail()
          await charge(`${customer} ${month}`, 'charge', 200)
        }),
      ),
    ),
  'a pool that shares an iterator': tools => {
    const customers = CUSTOMERS.values()
    return Promise.all(
      [1, 2].map(async () => {
        for (const customer of customers) await chargeOne(tools)(customer)
      }),
    )
  },
}

const AMBIGUOUS: Record<string, Bill> = {
  'a limiter whose steps overlap': tools => limited(chargeOne(tools, 'charge', 500)),
  'a limiter whose steps do not overlap': tools => limited(chargeOne(tools)),
  'a limiter with a unique step before the shared one': ({ run, lookUp, charge }) =>
    limited(async customer => {
      await lookUp(customer)
      await charge(await run.step(`load ${customer}`, () => customer))
    }),
  'a limiter in the item of a loop': async tools => {
    for await (const _ of tools.run.each('pages', () => ({ items: [1] }))) {
      await limited(chargeOne(tools))
      await tools.run.sleep('10s')
    }
  },
  'sleeps under a limiter in the item of a loop': async ({ run, lookUp }) => {
    for await (const _ of run.each('pages', () => ({ items: [1] })))
      await Promise.all([
        run.step('busy', () => lookUp('eve')),
        limited(customer =>
          lookUp(customer).then(() => run.sleep(1000 * CUSTOMERS.indexOf(customer) + 10_000)),
        ),
      ])
  },
  'branches that are awaited one by one': async tools => {
    for (const branch of CUSTOMERS.map(chargeOne(tools))) await branch
  },
  'a race': async tools => {
    await Promise.race(CUSTOMERS.map(chargeOne(tools, 'charge', 500)))
    await tools.run.sleep(900)
  },
  'a pool whose workers begin with a step': ({ lookUp, charge }) => {
    const customers = CUSTOMERS.values()
    return Promise.all(
      [1, 2].map(async () => {
        for (const customer of customers) {
          await charge(customer)
          await lookUp(customer)
        }
      }),
    )
  },
}

describe.each(Object.entries(UNAMBIGUOUS))('%s', (_, bill) => {
  test.each([undefined, 12, 40, 100])('completes after a replay (crash after %s ms)', async crashAt => {
    expect(await (await billed(bill, crashAt)).outcome()).toBe('completed')
  })
})

describe.each(Object.entries(AMBIGUOUS))('%s', (_, bill) => {
  test.each([undefined, 100])('is blocked on replay (crash after %s ms)', async crashAt => {
    expect(await (await billed(bill, crashAt)).outcome()).toBe('blocked')
  })
})

test.each([12, 40])('a limiter is blocked although only one step had begun after %s ms', async crashAt => {
  const { outcome } = await billed(tools => limited(chargeOne(tools)), crashAt)
  expect(await outcome()).toBe('blocked')
})

test('a limiter whose branches repeat a name completes after one of them has failed', async () => {
  const { outcome } = await billed(({ run, charge }) =>
    limited(async customer => {
      await run.step(`check ${customer}`, () => customer === 'ann' && run.attempt === 1 && fail())
      await charge(`${customer} 1`, 'charge', customer === 'bob' ? 100 : 5)
      await charge(`${customer} 2`)
    }),
  )
  expect(await outcome()).toBe('completed')
})

test('a wrapped call does not take the result of the only branch that has recorded its index', async () => {
  const { outcome } = await billed(
    tools => Promise.all([chargeOne(tools)('ann'), wrapped(() => chargeOne(tools)('joe'))]),
    40,
  )
  expect(await outcome()).toBe('completed')
})

test('a limiter is blocked if its lookups are cached on replay', async () => {
  const { outcome } = await billed(({ isReplay, lookUp, charge }) =>
    limited(async customer => {
      await (isReplay || lookUp(customer === 'ann' ? 'joe' : customer))
      await charge(customer)
    }),
  )
  expect(await outcome()).toBe('blocked')
})

test('a retry with ignoreStepChanges assigns the results by call order for the rest of the run', async () => {
  const { mesh, wrong } = await billed(tools => limited(chargeOne(tools, 'charge', 500)))
  await mesh.node.retry('a', { ignoreStepChanges: true })
  const { state } = await mesh.until(mesh.node.result('a'), { within: '5m' })
  expect([state, wrong[0]]).toEqual(['completed', 'bob got the receipt of ann'])
})

test('a branch does not take the children of the branch that came first before the run was suspended', async () => {
  const { mesh, outcome } = await billed(async ({ run, lookUp }) => {
    const results = await inParallel(async customer => {
      await lookUp(customer)
      return await run.all([{ name: 'echo', payload: customer }])
    })
    expect(results.flat()).toEqual(CUSTOMERS)
  })
  expect([await outcome(), mesh.ran('echo').length]).toEqual(['completed', CUSTOMERS.length])
})

test.each<[string, Bill]>([
  ['a race', tools => Promise.race(CUSTOMERS.map(chargeOne(tools)))],
  [
    'a race with a deadline',
    tools =>
      Promise.race([
        tools.run.step('deadline', () => tools.lookUp('joe')),
        chargeOne(tools)('ann'),
        chargeOne(tools)('bob'),
      ]),
  ],
  ['a limiter with a computed name', tools => limited(chargeOne(tools, ['ch', 'arge it'].join('')))],
])('%s is blocked although only one step had finished', async (_, bill) => {
  expect(await (await billed(bill, 45)).outcome()).toBe('blocked')
})

test('a limiter is blocked although an earlier probe has found no rival', async () => {
  const { outcome } = await billed(async tools => {
    await wrapped(() => chargeOne(tools, 'first')('ann 0'))
    await limited(chargeOne(tools))
  }, 65)
  expect(await outcome()).toBe('blocked')
})

test('a limiter is blocked if a retry delays the branches that had followed a caught failure', async () => {
  const { outcome } = await billed(async ({ run, charge }) => {
    const errors: unknown[] = []
    await limited(async customer => {
      try {
        await run.step(`check ${customer}`, () => customer === 'ann' && run.attempt === 1 && fail())
        await charge(`${customer} 1`, 'charge', customer === 'bob' ? 100 : 5)
        await charge(`${customer} 2`)
      } catch (error) {
        errors.push(error)
      }
    })
    if (errors.length > 0) throw errors[0]
  })
  expect(await outcome()).toBe('blocked')
})

test('a branch of a race does not take the children of its rival', async () => {
  const { mesh } = await billed(async ({ run, lookUp }) => {
    await Promise.race(
      ['ann', 'joe'].map(async customer => {
        await lookUp(customer)
        const [echo] = await run.all([{ name: 'echo', payload: customer }])
        await run.step(`check ${customer}`, () => void expect(echo).toBe(customer))
      }),
    )
  })
  const [run] = await mesh.node.runs('a')
  expect(run).toMatchObject({ state: 'completed', attempt: 1 })
})

test('a rollback does not give an undo function the result of a rival', async () => {
  const refunds: string[] = []
  const { mesh } = await billed(({ run, lookUp }) =>
    limited(async customer => {
      await lookUp(customer)
      await run.step('charge', () => customer, {
        undo: receipt => void refunds.push(`${customer} ${receipt}`),
      })
    }),
  )
  await mesh.node.cancel('a')
  await mesh.advance('5m')
  const [{ task }] = (await mesh.node.status()).held
  expect(refunds).toEqual([])
  await mesh.node.retry(task, { ignoreStepChanges: true })
  await mesh.advance('5m')
  expect(refunds).toHaveLength(CUSTOMERS.length)
})

test('the worker of a pool does not take the children of the item that it had before', async () => {
  let itemsByWorker = [['ann', 'eve'], ['bob']]
  const { mesh } = await billed(async ({ run, lookUp }) => {
    await Promise.all(
      itemsByWorker.map(async customers => {
        for (const customer of customers) {
          await lookUp(customer === 'ann' ? 'joe' : customer)
          const [echo] = await run.all([{ name: 'echo', payload: customer }])
          if (echo !== customer) throw new NonRetryableError(`${customer} got the child of ${echo}`)
        }
      }),
    )
    itemsByWorker = [
      ['ann', 'joe'],
      ['bob', 'eve'],
    ]
  })
  const [run] = await mesh.node.runs('a')
  expect([run.error?.message, run.state]).toEqual([undefined, 'completed'])
})

test('a rollback undoes the steps behind a probe, although another branch has failed during the probe', async () => {
  const mesh = await meshOf({ nodes: 1 })
  const undone = []
  const undo = name => mesh.sleep('10s').then(() => void undone.push(name))
  const handler = async (run: Run) => {
    await run.step('order', () => 'order', { undo })
    await Promise.all([
      wrapped(async () => {
        await mesh.sleep(10)
        await run.step('reserve', () => 'reserve')
        await run.step('charge', () => 'charge', { undo })
      }),
      mesh.sleep(200).then(() => Promise.reject(new NonRetryableError('Sold out'))),
    ])
  }
  mesh.node.handle('order', handler)
  await mesh.node.schedule({ name: 'order' })
  await mesh.advance('1s')
  mesh.crash(0)
  await mesh.advance('20s')
  undone.length = 0
  ;(await mesh.restart(0)).handle('order', handler)
  await mesh.advance('5m')
  expect(undone).toEqual(['charge', 'order'])
})

test('probes do not use up the time for the clean-up of a cancelled workflow', async () => {
  const mesh = await meshOf({ nodes: 1 })
  const cleanedAt = []
  mesh.node.handle('order', (run: Run) =>
    wrapped(async () => {
      try {
        for (const name of ['reserve', 'charge', 'pack']) {
          await mesh.sleep('4s')
          await run.step(name, () => mesh.sleep('20s'))
        }
        await run.waitFor('shipped')
      } finally {
        await run.step('release', () => void cleanedAt.push(mesh.now), { always: true })
      }
    }),
  )
  await mesh.node.schedule({ id: 'a', name: 'order' })
  await mesh.advance('5m')
  const cancelledAt = mesh.now
  await mesh.node.cancel('a')
  await mesh.advance('10m')
  // Each step follows 4 s of outside work. Each step and the wait get a probe of 17 s.
  expect(cleanedAt.map(at => Math.round((at - cancelledAt) / 1000))).toEqual([3 * 4 + 4 * 17])
})
