/** A handler file that makes one call under the limit `steps`. */

import type { Run } from '../../src/index.ts'

export default (run: Run): Promise<string> => run.step('call', () => 'called', { limit: 'steps' })
