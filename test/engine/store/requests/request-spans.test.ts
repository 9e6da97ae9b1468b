import { expect, test } from 'vitest'
import { below, SeededRandom } from '../../../../sim/seeded-random.ts'
import { RequestSpans } from '../../../../src/engine/store/requests/request-spans.ts'

const NUMBERS = 3000

test.each([1, 2, 3])('finds exactly the remaining requests, in any order of arrival (seed %i)', seed => {
  const random = new SeededRandom(`spans ${seed}`)
  const spans = new RequestSpans()
  let model = []
  const inModel = n => model.find(({ from, to }) => from <= n && n <= to)
  for (let round = 0; round < 8; round++) {
    for (let i = 0; i < 200; i++) {
      const from = below(random, NUMBERS)
      const range = below(random, 4)
      for (let n = from; n < from + 3 && inModel(n) === undefined; n++) {
        const created = spans.add(n, i, { range, actor: 0, n })
        if (created !== undefined) model.push(created)
        expect(inModel(n).range).toBe(range)
      }
    }
    const mark = below(random, NUMBERS / 2)
    const isDropped = span => (round % 2 === 0 ? span.to < mark : span.at < 50 || span.from > NUMBERS - mark)
    const dropped = model.filter(isDropped)
    if (round % 2 === 0) spans.dropBelow(mark)
    else expect(spans.drop(isDropped)).toBe(Math.max(-1, ...dropped.map(({ to }) => to)))
    expect(model.filter(({ isClosed }) => isClosed)).toEqual(dropped)
    model = model.filter(span => !isDropped(span)).sort((a, b) => a.from - b.from)
    expect([...spans]).toEqual(model)
    expect(spans.size).toBe(model.length)
    expect([...Array(NUMBERS).keys()].filter(n => spans.find(n) !== inModel(n))).toEqual([])
  }
})
