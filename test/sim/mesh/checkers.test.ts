/** Tests that each membership checker accepts a correct history and rejects a violation. */

import { describe, expect, test } from 'vitest'
import { bootCounterChecker } from '../../../sim/mesh/checkers/boots.ts'
import { singleBootstrapChecker } from '../../../sim/mesh/checkers/bootstrap.ts'
import type { MeshChecker } from '../../../sim/mesh/checkers/checker.ts'
import { falseAlarmChecker } from '../../../sim/mesh/checkers/false-alarm.ts'
import { noLeakedTimers } from '../../../sim/mesh/checkers/leaked-timers.ts'
import { viewAgreementChecker } from '../../../sim/mesh/checkers/one-view.ts'
import { viewIdsChecker } from '../../../sim/mesh/checkers/view-ids.ts'
import { MeshHistory, type NodeStart, type UnreachableAlarm } from '../../../sim/mesh/history.ts'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { MemberState, MemberView, StoreId } from '../../../src/protocols/membership/view.ts'

const PLAN = planMesh({ seed: 1, mix: 'all', minutes: 1 })

function judged(checker: MeshChecker, fill: (history: MeshHistory) => void, plan = PLAN): string[] {
  const history = new MeshHistory(new VirtualClock())
  Object.assign(history, { healedAt: 1000, agreedAt: 2000, stableFrom: 5000, endedAt: 9000 })
  fill(history)
  const found: string[] = []
  checker.check(history, plan, text => found.push(text))
  return found
}

type Entry = readonly [store: string, boot: number, state: MemberState]

function view(id: string, ...entries: Entry[]): MemberView {
  const stores = entries.map(([store, boot, state]) => ({
    store: store as StoreId,
    node: `node of ${store}`,
    boot,
    startId: `${store}${boot}`,
    state,
    zone: '',
    weight: 1,
    addresses: [],
  }))
  return { id, meshId: 'm', ranges: 16, replicas: 3, stores }
}

function sees(history: MeshHistory, at: number, node: number, seen: MemberView): void {
  history.views.push({ at, node, view: seen })
}

function start(node: number, store: string, boot: number, at: number, disk = 1): NodeStart {
  return { at, node, store: store as StoreId, boot, startId: `${store}${boot}`, disk }
}

describe('one-view', () => {
  test('fails if views never agree', () => {
    const fill = (history: MeshHistory): void => {
      history.agreedAt = undefined
    }
    expect(judged(viewAgreementChecker, fill)).toHaveLength(1)
  })

  test.each<[string, boolean, MemberView]>([
    ['stays', true, view('2', ['a', 1, 'live'], ['b', 1, 'away'])],
    ['finds gone who was away', true, view('2', ['a', 1, 'live'], ['b', 1, 'gone'])],
    ['finds away who was live', false, view('2', ['a', 1, 'away'], ['b', 1, 'away'])],
    ['finds live who was away', false, view('2', ['a', 1, 'live'], ['b', 1, 'live'])],
    ['sees another boot', false, view('2', ['a', 2, 'live'], ['b', 1, 'away'])],
    ['sees one more', false, view('2', ['a', 1, 'live'], ['b', 1, 'away'], ['c', 1, 'live'])],
    ['sees one less', false, view('2', ['a', 1, 'live'])],
  ])('a quiet period in which a node %s passes: %s', (_what, passes, after) => {
    const found = judged(viewAgreementChecker, history => {
      sees(history, 1500, 0, view('1', ['a', 1, 'live'], ['b', 1, 'away']))
      sees(history, 7000, 0, after)
    })
    expect(found.length === 0).toBe(passes)
  })

  test.each([
    ['a moment ago', true, 6000],
    ['long ago', false, 1500],
  ])('the restart of a node that stopped gracefully %s passes: %s', (_what, passes, endedAt) => {
    const found = judged(viewAgreementChecker, history => {
      history.ends.push({ at: endedAt, node: 1, isOrderly: true })
      sees(history, 1500, 0, view('1', ['a', 1, 'live'], ['b', 1, 'live']))
      sees(history, 7000, 0, view('2', ['a', 1, 'live'], ['b', 2, 'live']))
    })
    expect(found.length === 0).toBe(passes)
  })
})

describe('false-alarm', () => {
  const alarm: UnreachableAlarm = {
    at: 1,
    node: 0,
    about: 1,
    state: 'away',
    healthyMs: 60_000,
    excuse: undefined,
  }

  test.each<[string, number, UnreachableAlarm]>([
    ['healthy for the window', 1, alarm],
    ['not healthy', 0, { ...alarm, healthyMs: undefined }],
    ['healthy for a short time', 0, { ...alarm, healthyMs: 29_999 }],
    ['healthy, while somebody was misled', 0, { ...alarm, excuse: 'n3' }],
  ])('an alarm about a node that was %s gives %i violations', (_what, count, each) => {
    expect(judged(falseAlarmChecker(30_000), history => void history.alarms.push(each))).toHaveLength(count)
  })
})

describe('founding', () => {
  const founded = (history: MeshHistory, node: number, meshId: string): void => {
    history.founded.push({ at: node, node, store: `${node}` as StoreId, meshId })
  }

  test('accepts one bootstrapped mesh and rejects two', () => {
    const one = (history: MeshHistory): void => {
      founded(history, 0, 'm')
      founded(history, 1, 'm')
      sees(history, 5, 1, view('1', ['a', 1, 'live']))
    }
    expect(judged(singleBootstrapChecker, one)).toEqual([])
    expect(
      judged(singleBootstrapChecker, history => {
        one(history)
        founded(history, 2, 'n')
      }),
    ).toHaveLength(1)
  })

  test('rejects a view of a mesh that was never bootstrapped', () => {
    const found = judged(singleBootstrapChecker, history => {
      founded(history, 0, 'n')
      sees(history, 5, 1, view('1', ['a', 1, 'live']))
    })
    expect(found).toHaveLength(1)
  })
})

describe('boots', () => {
  test('rejects a view that regresses, even across a restart', () => {
    const restarted = (disk: 'kept' | 'wiped') =>
      judged(bootCounterChecker, history => {
        history.starts.push(start(0, 'a', 1, 0), start(1, 'b', 1, 0), start(1, 'b', 2, 10))
        sees(history, 20, 0, view('1', ['a', 1, 'live'], ['b', 2, 'live']))
        history.starts.push(disk === 'kept' ? start(0, 'a', 2, 30) : start(0, 'c', 5, 30, 2))
        sees(history, 40, 0, view('2', ['a', 2, 'live'], ['b', 1, 'live']))
      })
    expect(restarted('kept')).toHaveLength(1)
    expect(restarted('wiped')).toEqual([])
  })

  test('lets only the rejected node forget the boot of its rejected start', () => {
    const forgets = (rejectedNode: number) =>
      judged(bootCounterChecker, history => {
        history.starts.push(start(0, 'a', 3, 0))
        sees(history, 20, 0, view('1', ['a', 3, 'live']))
        history.rejections.push({ at: 25, node: rejectedNode, store: 'a' as StoreId, code: 'ROLLED_BACK' })
        history.starts.push(start(0, 'b', 4, 30))
        sees(history, 40, 0, view('2', ['a', 2, 'away']))
      })
    expect(forgets(0)).toEqual([])
    expect(forgets(1)).toHaveLength(1)
  })

  test('exempts only a node that died before its view was persisted', () => {
    const ended = (at: number, fault?: 'disk-full' | 'busy-machine') =>
      judged(bootCounterChecker, history => {
        if (fault !== undefined)
          history.injectedFaults.push({ fault, nodes: [0], others: [], from: 1500, to: 3000 } as never)
        history.starts.push(start(0, 'a', 1, 0))
        sees(history, 2000, 0, view('1', ['b', 2, 'live']))
        history.ends.push({ at, node: 0 })
        history.starts.push(start(0, 'a', 2, 9000))
        sees(history, 9500, 0, view('2', ['b', 1, 'live']))
      })
    expect(ended(2500)).toEqual([])
    expect(ended(3500)).toHaveLength(1)
    expect(ended(3500, 'disk-full')).toEqual([])
    expect(ended(4500, 'disk-full')).toHaveLength(1)
    expect(ended(8500, 'busy-machine')).toEqual([])
  })

  test.each(['noticed', 'not noticed', 'known to nobody'])('checks a disk rollback that was %s', how => {
    const found = judged(bootCounterChecker, history => {
      history.starts.push(start(0, 'a', 1, 0), start(1, 'z', 1, 0), start(0, 'a', 2, 10))
      if (how !== 'known to nobody') sees(history, 15, 1, view('0', ['a', 2, 'live']))
      history.starts.push(start(0, 'a', 2, 20, 2))
      if (how === 'noticed') {
        history.rejections.push({ at: 25, node: 0, store: 'a' as StoreId, code: 'ROLLED_BACK' })
        history.starts.push(start(0, 'b', 3, 30))
      }
      sees(history, 40, 1, view('1', ['a', 2, how === 'noticed' ? 'away' : 'live']))
    })
    expect(found).toHaveLength(how === 'not noticed' ? 1 : 0)
  })
})

describe('view-ids', () => {
  test('requires a one-to-one mapping between views and ids', () => {
    const [one, other] = [view('1', ['a', 1, 'live']), view('2', ['a', 1, 'away'])]
    const of = (...views: MemberView[]) =>
      judged(viewIdsChecker, history => {
        for (const [at, each] of views.entries()) sees(history, at, at, each)
      })
    expect(of(one, one, other)).toEqual([])
    expect(of(one, { ...other, id: '1' })).toHaveLength(1)
    expect(of(one, { ...one, id: '3' })).toHaveLength(1)
  })
})

test('the quiet checker fails on leaked timers', () => {
  expect(judged(noLeakedTimers, () => {})).toEqual([])
  const fill = (history: MeshHistory): void => {
    history.timersLeft = 2
  }
  expect(judged(noLeakedTimers, fill)).toHaveLength(1)
})
