/** Runs the application in `projects/app`. */

import { outputOf } from './project.ts'

export const APP_OUTPUT = 'results 42,42,42, dashboard 200'
export const ON_DISK = { dataDir: 'data' }

export function runApp(folder: string, options: object, file = 'app.mjs'): Promise<string> {
  return outputOf(folder, ['node', file, JSON.stringify(options)])
}
