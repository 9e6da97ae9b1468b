/**
 * Imports systemd timers, including their drop-ins. If the service unit is available, the task runs its commands
 * directly. Otherwise, or with --systemctl, the task starts the service, which preserves its user and sandbox.
 */

import { basename, dirname, join } from 'node:path'
import { isCarillonError } from '../../errors.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { onCalendarTimes } from '../../model/task/schedule/foreign/on-calendar.ts'
import type { ScheduleFields } from '../../model/task/schedule/foreign/times.ts'
import type { CommandContext } from '../context.ts'
import { Fields } from './fields.ts'
import {
  type ImportCollector,
  type Importer,
  NotImportable,
  quoteShellWord,
  type TaskDraft,
} from './reading.ts'
import { expandNameSpecifiers } from './unit-commands.ts'
import { isDisabled, isUserUnit, readUnit, templateOf, type Unit } from './unit-files.ts'
import { readTimeSpanMs, serviceToOptions } from './unit-service.ts'

export const readSystemd: Importer = async (context, files, reading) => {
  /** The files that were named for each timer, by its path. */
  const timers = new Map<string, string[]>()
  for (const file of files) {
    if (/\.service(?:\.d[\\/][^\\/]+)?$/.test(file)) continue
    const timer = timerPathOf(file)
    timers.set(timer, [...(timers.get(timer) ?? []), file])
  }
  if (timers.size === 0)
    reading.reject(
      { from: files.join(', '), name: '' },
      'A service file has no schedule. Pass its .timer file.',
    )
  for (const [path, named] of timers) {
    const timer = await readUnit(context, path, named)
    const name = basename(path, '.timer')
    const serviceName = expandNameSpecifiers(
      String(timer?.sections.Timer?.Unit ?? `${name}.service`),
      basename(path),
    )
    const service = context.flags.has('--systemctl')
      ? undefined
      : await readServiceUnit(context, basename(serviceName), path, files)
    reading.addDraft({ from: named[0] ?? path, name }, () => {
      const fault = timer?.fault ?? service?.fault
      if (fault !== undefined) throw new NotImportable(fault)
      if (timer?.sections.Timer === undefined)
        throw incompleteUnitError('The unit has no [Timer] section', timer)
      if (!Object.keys(timer.sections.Timer).some(key => key.startsWith('On')))
        throw incompleteUnitError(
          'The timer has no OnCalendar and no other trigger (names are case-sensitive)',
          timer,
        )
      if (service !== undefined && service.sections.Service?.ExecStart === undefined)
        throw incompleteUnitError(`${serviceName} has no ExecStart`, service)
      return timerToDraft(path, timer, service, serviceName, context, reading)
    })
  }
}

/**
 * Creates the error for a unit that lacks a required setting. The message mentions the unit's first malformed line,
 * which is the likely cause.
 */
function incompleteUnitError(reason: string, unit: Unit | undefined): NotImportable {
  const [first] = unit?.remarks ?? []
  return new NotImportable(first === undefined ? `${reason}.` : `${reason}. ${first.field} ${first.reason}.`)
}

/** Prefers the service in the timer's folder to a file of the same name elsewhere. */
async function readServiceUnit(
  context: CommandContext,
  name: string,
  timer: string,
  files: readonly string[],
): Promise<Unit | undefined> {
  const names = [name, templateOf(name)]
  const folders = names.flatMap(each => files.filter(file => basename(file) === each).map(dirname))
  const path = join(folders.find(folder => folder === dirname(timer)) ?? folders[0] ?? dirname(timer), name)
  const dropIns = files.filter(file => names.some(each => basename(dirname(file)) === `${each}.d`))
  const unit = await readUnit(context, path, [])
  return unit === undefined || dropIns.length === 0 ? unit : readUnit(context, path, dropIns)
}

/**
 * Returns the timer to which a file belongs. A drop-in is matched by its `.timer.d` directory, or else by its file
 * name.
 */
function timerPathOf(file: string): string {
  if (file.endsWith('.timer')) return file
  if (dirname(file).endsWith('.timer.d')) return dirname(file).slice(0, -2)
  const name = file === '-' ? 'stdin' : basename(file).replace(/(?:\.timer)?(?:[-._]override)?\.\w+$/, '')
  return join(dirname(file), `${name}.timer`)
}

function fieldsOf(unit: Unit | undefined): Fields {
  // Units in repositories are often templates for Ansible, Chef or a build system.
  const placeholder = /\{\{[^{}]*\}\}|<%=|@[A-Za-z_]{3,}@/
  const fields = new Fields(unit?.sections, '', { isCaseSensitive: true, placeholder })
  fields.ignore('Install')
  fields.at('Unit').ignore('Documentation')
  return fields
}

function timerToDraft(
  path: string,
  timerUnit: Unit,
  serviceUnit: Unit | undefined,
  serviceName: string,
  context: CommandContext,
  reading: ImportCollector,
): TaskDraft {
  const [timerFile, serviceFile] = [fieldsOf(timerUnit), fieldsOf(serviceUnit)]
  const timer = timerFile.at('Timer')
  const service = serviceFile.at('Service')
  // Tasks start on time, which satisfies any AccuracySec.
  timer.ignore('Unit', 'AccuracySec', 'RemainAfterElapse')

  const times = parseOnCalendar(timer, zone =>
    reading.resolveTimeZone(zone, context, 'the machine that runs the timers'),
  )
  const interval = times.length === 0 ? intervalOf(timer) : {}
  if (times.length > 0)
    timer.drop('not imported: the task follows only OnCalendar', 'OnUnitActiveSec', 'OnUnitInactiveSec')
  timer.drop(
    'not imported: a task cannot be scheduled relative to boot or to the start of the timer',
    'OnActiveSec',
    'OnBootSec',
    'OnStartupSec',
  )
  const [delay = 0, offset = 0] = ['RandomizedDelaySec', 'RandomizedOffsetSec'].map(name =>
    readTimeSpanMs(timer, name),
  )
  if (timer.flag('FixedRandomDelay') !== true && delay > 0)
    timer.remark(
      'RandomizedDelaySec',
      'is imported as the jitter option, which delays every occurrence by the same amount, like FixedRandomDelay',
    )
  const isPersistent = timer.flag('Persistent') === true

  const isTemplate = /@(?:%[iI])?\.\w+$/.test(serviceName)
  if (isTemplate) timer.remark('Unit', 'is a template, so the task is paused: import NAME@INSTANCE.timer')
  if (serviceUnit === undefined && !context.flags.has('--systemctl'))
    timer.remark(
      'Unit',
      `${serviceName} is not among the imported files, so the task starts the service with systemctl`,
    )
  const isOff = !isTemplate && isDisabled(path)
  if (isOff)
    timerFile.remark(
      'Install',
      'the timer is not enabled (no .wants folder links to it), so the task is paused',
    )
  if (service.has('EnvironmentFile'))
    reading.notes.add(
      "Environment files are not copied. Each run reads them, so the node's user needs access.",
    )
  const isUser = isUserUnit(path)
  const work =
    serviceUnit === undefined
      ? {
          payload: { command: `systemctl ${isUser ? '--user ' : ''}start -- ${quoteShellWord(serviceName)}` },
          retry: false,
        }
      : serviceToOptions(service, serviceName, isUser)
  return {
    options: {
      name: 'command',
      ...work,
      ...interval,
      jitter: delay + offset || undefined,
      misfire: isPersistent && times.length > 0 ? 'once' : 'skip',
      // A timer that elapses while its service runs starts the service again as soon as it has finished.
      overlap:
        (timer.flag('DeferReactivation') === true && times.length > 0) || interval.from === 'completion'
          ? 'skip'
          : 'queue-one',
    },
    times: times.length === 0 ? undefined : times,
    isPaused: isTemplate || isOff,
    remarks: [
      timerUnit.remarks,
      timerFile.remarks(),
      serviceUnit?.remarks ?? [],
      serviceFile.remarks(),
    ].flat(),
  }
}

function intervalOf(timer: Fields): Pick<TaskOptions, 'every' | 'from'> {
  const name = ['OnUnitActiveSec', 'OnUnitInactiveSec'].find(each => timer.has(each))
  if (name === undefined)
    throw new NotImportable(
      'The timer has neither OnCalendar nor an interval. To run a command once at startup, use an @reboot line with `carillon up --crontab`.',
    )
  const every = readTimeSpanMs(timer, name)
  if (every === undefined)
    throw new NotImportable(`${name} is '${timer.value(name)}', which is not a time span.`)
  if (name === 'OnUnitInactiveSec') return { every, from: 'completion' }
  timer.remark(name, 'the interval is aligned to the Unix epoch, not to the last start of the service')
  return { every }
}

/**
 * Parses the timer's `OnCalendar=` expressions. Like systemd, it skips an invalid expression if another one is valid.
 */
function parseOnCalendar(timer: Fields, zoneOr: (named: string | undefined) => string): ScheduleFields[] {
  const events = timer.strings('OnCalendar')
  let invalid = 0
  return events.flatMap(event => {
    try {
      return onCalendarTimes(event, zoneOr)
    } catch (error) {
      if (!isCarillonError(error, 'INVALID') || ++invalid === events.length) throw error
      timer.remark('OnCalendar', `not imported: ${error.message}`)
      return []
    }
  })
}
