import { spawnSync } from 'node:child_process'

/** Returns whether python3 is installed and has this module. Prints a notice if not. */
export function hasPython(module: string): boolean {
  const isInstalled = spawnSync('python3', ['-c', `import ${module}`]).status === 0
  if (!isInstalled) console.log(`left out, as there is no python3 with ${module}: the Python client`)
  return isInstalled
}
