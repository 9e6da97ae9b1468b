/** Checks the final state: no leaked timers, no backlog of runs, and the same task list after a restart. */

import type { Checker } from './checker.ts'

export const finalStateChecker: Checker = {
  name: 'limits',
  check(history, fail) {
    if (history.timersLeft > 0)
      fail(`${history.timersLeft} timers were still pending after the engine stopped`)
    const { status } = history
    if (status !== undefined) {
      const { queued, running } = status.runs
      if (queued > 100) fail(`${queued} runs are still queued after recovery`)
      if (running > 200) fail(`${running} attempts are still in flight after recovery`)
      if (!status.ready) fail('the node is not ready after recovery')
      for (const { name, waiting } of status.withoutWorker)
        fail(`${waiting} runs of ${name} wait for a worker, although one is connected`)
    }
    const before = new Map(history.listed.map(task => [task.id, task]))
    if (before.size !== history.listed.length) fail('a task is listed twice')
    const after = new Map(history.tasksAfterRestart.map(task => [task.id, task]))
    if (after.size !== history.tasksAfterRestart.length) fail('a task is listed twice after a restart')
    for (const id of after.keys()) {
      if (!before.has(id) && !id.includes('/')) fail(`${id} is listed after a restart, and was not before`)
    }
    const soon = history.wallAt(history.endedAt) + 60_000
    for (const [id, task] of before) {
      const same = after.get(id)
      const stays =
        task.state === 'paused' || task.state === 'dead' || (task.nextAt !== null && task.nextAt > soon)
      if (!stays || task.open.length > 0) continue
      if (same === undefined) fail(`${id} was ${task.state}, and is gone after a restart`)
      else if (same.state !== task.state)
        fail(`${id} was ${task.state}, and is ${same.state} after a restart`)
      else if (task.nextAt !== null && task.nextAt > soon && same.nextAt !== task.nextAt) {
        fail(`${id} was due at ${task.nextAt}, but is due at ${same.nextAt} after a restart`)
      }
    }
  },
}
