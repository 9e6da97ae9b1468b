/** Runs commands that must obey file permissions. Root bypasses them unless it drops these capabilities. */

const CAPABILITIES = '-dac_override,-dac_read_search'

/** Wraps the command in setpriv (util-linux) when running as root. */
export function unprivileged(command: string, args: readonly string[]): [string, string[]] {
  if (process.getuid?.() !== 0) return [command, [...args]]
  return ['setpriv', ['--bounding-set', CAPABILITIES, '--inh-caps', CAPABILITIES, command, ...args]]
}
