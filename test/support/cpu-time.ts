/** Returns the CPU time of a call in ms. Wall-clock time would depend on other processes. */
export function cpuMsOf(call: () => void): number {
  const before = process.cpuUsage()
  call()
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1000
}
