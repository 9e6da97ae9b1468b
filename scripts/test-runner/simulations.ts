/**
 * The fixed seeds of the test suites, as flags of sim/main.ts by step name. A seed that fails has found a bug, so do not
 * replace it. `npm run sim -- --search MINUTES` runs fresh seeds.
 */

export const QUICK_SIMULATIONS: Readonly<Record<string, string>> = {
  'sim:partition': '--nodes 3 --mix strict-partition --seed 1 --seeds 2 --minutes 0.25',
}

/** CI runs these seeds in addition to the quick ones. */
export const CI_SIMULATIONS: Readonly<Record<string, string>> = {
  'sim:crash': '--nodes 3 --mix flow-crash --seed 3 --minutes 0.25',
  'sim:node': '--seed 1 --seeds 43 --minutes 0.3',
  'sim:lifecycle': '--mix lifecycle --seed 2 --seeds 5',
  'sim:instances': '--mix instances --seed 1 --seeds 15',
  'sim:mesh': '--nodes 3 --seed 3 --seeds 26 --minutes 0.25',
  'sim:five-nodes': '--nodes 5 --seed 31 --seeds 4 --minutes 0.25',
  // These plans include outdated time zone data, and a departure, which needs six nodes.
  'sim:six-nodes': '--nodes 6 --seed 2119 --seeds 4 --minutes 0.25',
  'sim:membership': '--mesh --mix all --seed 1 --seeds 6 --minutes 0.5',
  'sim:timing': '--nodes 4 --mix timing-storm --seed 1 --seeds 2 --minutes 0.5',
  'sim:backlog': '--mesh --mix backlog --seed 1 --seeds 5 --minutes 0.25',
  'sim:decisions': '--mesh --mix decisions --seed 1 --seeds 3 --minutes 0.4',
  'sim:missing-link': '--nodes 3 --mix missing-link --seed 2 --seeds 2 --minutes 0.5',
  'sim:comparison': '--mix comparison --seed 1 --seeds 6',
  'sim:database-comparison': '--mix database-comparison --seed 1 --seeds 3',
  'sim:repairs': '--mix repairs --seed 1 --seeds 4',
  'sim:one-member': '--nodes 1 --mix timing-crash --seed 1 --seeds 3 --minutes 0.25',
}
