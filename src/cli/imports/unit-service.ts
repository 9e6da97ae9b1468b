/** Converts the [Service] section of a systemd unit into the command, timeout and retry policy of a task. */

import type { TaskOptions } from '../../model/task/options/options.ts'
import type { Fields } from './fields.ts'
import { NotImportable } from './reading.ts'
import { timeSpan } from './time-span.ts'
import {
  globToShellWord,
  type SettingContext,
  shellCommands,
  valueToShellWord,
  wordsOf,
} from './unit-commands.ts'
import { addShellFunctions, loadEnvironment } from './unit-environment.ts'

export function serviceToOptions(
  service: Fields,
  unit: string,
  isUser: boolean,
): Pick<TaskOptions, 'payload' | 'retry' | 'timeout'> {
  const setting = (name: string): SettingContext => ({ unit, remark: reason => service.remark(name, reason) })
  const variables = variablesOf(service.strings('Environment'), setting('Environment'))
  const loads = service.strings('EnvironmentFile').flatMap(file => {
    if (/^-?[/%]/.test(file))
      return loadEnvironment(
        globToShellWord(file.replace(/^-/, ''), setting('EnvironmentFile')),
        file.startsWith('-'),
      )
    service.remark('EnvironmentFile', `${file} is ignored, as in systemd: the path is not absolute`)
    return []
  })
  const commandsOf = (name: string): string[] =>
    service.strings(name).flatMap(line => shellCommands(line, setting(name), { variables, loads }))
  const commands = [
    // Exit codes 1 to 254 skip the run, and 255 fails it.
    ...commandsOf('ExecCondition').map(command => `{ ${command} || exit $(($? == 255 ? 255 : 0)); }`),
    ...['ExecStartPre', 'ExecStart', 'ExecStartPost'].flatMap(commandsOf),
  ]
  const folder = service.text('WorkingDirectory') ?? (isUser ? '~' : '/')
  if (!/^-?(?:[/%]|~$)/.test(folder))
    throw new NotImportable(`WorkingDirectory of ${unit} is '${folder}', which is not an absolute path.`)
  const cd = `cd ${valueToShellWord(folder.replace(/^-/, '').replace(/^~/, '%h'), setting('WorkingDirectory'))}`
  const steps = [
    folder.startsWith('-') ? `{ ${cd} 2>/dev/null || cd /; }` : cd,
    ...[...variables].map(([name, word]) => `export ${name}=${word}`),
    // A missing environment file must fail the run. If the first command tolerates failure, it would hide that error,
    // so load the files once beforehand.
    ...(commands[0]?.startsWith('{') && loads.length > 0 ? [`(${loads.join(' && ')})`] : []),
    ...commands,
  ]
  service.drop(
    "not imported: the command runs as the node's user, unless you import with --systemctl",
    'User',
    'Group',
    'DynamicUser',
  )
  for (const name of ['StandardOutput', 'StandardError'])
    if (!/^(?:journal|syslog|inherit)/.test(service.text(name) ?? 'journal'))
      service.remark(name, "not imported: use `carillon logs` to see the command's output")
  return {
    payload: { command: addShellFunctions(steps.join(' && ')) },
    ...policyOf(service, commands.length),
  }
}

/** Parses `Environment=` lines into a map from variable name to shell-quoted value. */
function variablesOf(lines: readonly string[], setting: SettingContext): Map<string, string> {
  const variables = new Map<string, string>()
  for (const line of lines) {
    const { words, isClosed } = wordsOf(line)
    if (!isClosed) setting.remark('has an unclosed quote: the rest of the line is ignored, as in systemd')
    for (const { text } of words) {
      const [, name, value = ''] = /^([A-Za-z_]\w*)=(.*)$/s.exec(text) ?? []
      if (name !== undefined) variables.set(name, valueToShellWord(value, setting))
      else setting.remark('has a word that is not NAME=VALUE: the word is ignored, as in systemd')
    }
  }
  return variables
}

function policyOf(service: Fields, commandCount: number): Pick<TaskOptions, 'retry' | 'timeout'> {
  const type =
    service.choice('Type', [
      'simple',
      'exec',
      'oneshot',
      'idle',
      'forking',
      'dbus',
      'notify',
      'notify-reload',
    ]) ?? 'simple'
  if (!['simple', 'exec', 'oneshot', 'idle'].includes(type))
    service.remark('Type', 'not imported: a run lasts until all its processes have closed their output')
  if (type !== 'oneshot')
    service.drop('runs after ExecStart has exited, not while ExecStart runs', 'ExecStartPost')
  const limit =
    type !== 'oneshot' ? 'RuntimeMaxSec' : service.has('TimeoutStartSec') ? 'TimeoutStartSec' : 'TimeoutSec'
  const timeout = readTimeSpanMs(service, limit) || undefined
  if (timeout !== undefined && commandCount > 1)
    service.remark(limit, 'becomes one timeout for all commands together')
  const restart = service.choice('Restart', ['no', 'on-failure', 'always']) ?? 'no'
  if (restart === 'no') return { timeout, retry: false }
  service.remark('Restart', 'becomes a retry policy that retries only failures, with at most 5 attempts')
  const base = readTimeSpanMs(service, 'RestartSec') ?? 100
  return { timeout, retry: { kind: 'fixed', base, ...(base > 3_600_000 && { maxDelay: base }) } }
}

/** A time span in milliseconds. If the setting has several, returns the shortest, which elapses first. */
export function readTimeSpanMs(fields: Fields, name: string): number | undefined {
  const spans = [fields.value(name) ?? []].flat().flatMap(text => {
    const ms = timeSpan(String(text))
    if (ms === undefined && text !== 'infinity')
      fields.remark(name, `not imported: '${text}' is not a time span`)
    return ms ?? []
  })
  return spans.length === 0 ? undefined : Math.min(...spans)
}
