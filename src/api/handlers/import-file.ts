/** Imports an application's file, also inside Jest, whose sandbox rejects `import()` by default. */

import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import vm from 'node:vm'

type Exports = Record<string, unknown>

export async function importFile(url: string): Promise<Exports> {
  try {
    return await import(url)
  } catch (error) {
    if (!String(codeOf(error)).startsWith('ERR_VM_DYNAMIC_IMPORT_CALLBACK_MISSING')) throw error
    return importInSandbox(url)
  }
}

/** Prefers Jest's `require`, which applies the project's transforms and mocks. Node.js itself loads ES modules. */
function importInSandbox(url: string): Exports | Promise<Exports> {
  try {
    const exports = createRequire(url)(fileURLToPath(url))
    return { ...exports, default: exports }
  } catch (error) {
    if (codeOf(error) !== 'ERR_REQUIRE_ESM' && (error as Error | null)?.name !== 'SyntaxError') throw error
    const importModuleDynamically = vm.constants.USE_MAIN_CONTEXT_DEFAULT_LOADER
    return vm.runInNewContext('import(url)', { url }, { importModuleDynamically })
  }
}

function codeOf(error: unknown): unknown {
  return (error as NodeJS.ErrnoException | null)?.code
}
