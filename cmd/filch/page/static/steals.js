// Who steals from whom: nodes in a row, grouped by rack and zone, with an arrow for the tasks that went from one to another.
// If the nodes do not fit, each place in the row is a rack, or else a zone.
import { feed, repaint } from './ask.js'
import { alive, cluster, mostInDetail, mostWatched } from './cluster.js'
import { button, h, link, name, note, section } from './dom.js'
import { count, grouped, inOrder, many, plain, sum } from './words.js'

const recent = 30000 // ms that the live picture covers, or more if a node is asked less often
const turn = 4000 // ms between two requests in a large cluster, each of which asks the next nodes
const placeWidth = 64, height = 170 // pixels
const mostArrows = 60, mostNumbers = 12
const levels = [['rack', 'same rack'], ['zone', 'same zone'], ['remote', 'another zone']]

const samples = new Map() // by the thief's ID: its recent counts of stolen tasks, the oldest first
let wantsTotals = false

// record notes a node's counts, and keeps one sample from before the recent period to compare with.
function record(activity, at) {
  if (!activity.stolen) return // an earlier release
  const all = samples.get(activity.node_id) || []
  if (all.at(-1)?.at !== at) all.push({ at, stolen: activity.stolen })
  while (all.length > 2 && at - all[1].at >= recent) all.shift()
  samples.set(activity.node_id, all)
}

// collect takes in the nodes' answers. The chart of a small cluster asks for them anyway.
function collect(members) {
  for (const id of samples.keys()) if (!alive(cluster.byID.get(id) || {})) samples.delete(id)
  if (members.length <= mostInDetail) {
    for (const activity of cluster.activity.values()) {
      if (activity.missed) samples.delete(activity.node_id)
      else record(activity, activity.at)
    }
    return
  }
  const ids = members.filter(alive).map(m => m.id)
  if (!ids.length) return
  const first = Math.floor(Date.now() / turn) % Math.ceil(ids.length / mostWatched) * mostWatched
  const asked = feed('steals', '/v1/activity?brief=true' + ids.slice(first, first + mostWatched).map(id => '&node=' + encodeURIComponent(id)).join(''), { every: turn })
  for (const activity of asked.value?.nodes || []) record(activity, asked.at)
}

// flows returns the tasks that each member took from each other one: in total, or else lately.
function flows(members, total) {
  return members.filter(m => samples.has(m.id)).flatMap(thief => {
    const all = samples.get(thief.id), before = total ? {} : all[0].stolen
    return Object.entries(all.at(-1).stolen).map(([id, tasks]) => ({ thief, victim: cluster.byID.get(id), tasks: tasks - (before[id] || 0) }))
  }).filter(flow => flow.victim && flow.tasks > 0)
}

const tasksOf = all => sum(all, flow => flow.tasks)
const zoneOf = m => m.labels?.zone || '', rackOf = m => m.labels?.rack || ''

// A tier is a way to group nodes. Racks of one name in different zones are different racks.
const tiers = [
  { word: 'node', key: m => m.id, title: m => m.name },
  { word: 'rack', key: m => JSON.stringify([zoneOf(m), rackOf(m)]), title: m => rackOf(m) ? `rack ${rackOf(m)}` : 'no rack' },
  { word: 'zone', key: zoneOf, title: m => zoneOf(m) ? `zone ${zoneOf(m)}` : 'no zone' },
]

const levelOf = ({ thief, victim }) => zoneOf(thief) !== zoneOf(victim) ? 'remote' : rackOf(thief) !== rackOf(victim) ? 'zone' : 'rack'

// steals shows the stealing among members.
export function steals(members) {
  collect(members)
  const width = document.getElementById('view').clientWidth, room = Math.max(2, Math.min(2 * mostInDetail, Math.floor(width / placeWidth)))
  const sorted = members.toSorted((a, b) => inOrder(zoneOf(a), zoneOf(b)) || inOrder(rackOf(a), rackOf(b)) || inOrder(a.name, b.name))
  const tier = tiers.find(t => grouped(sorted, t.key).length <= room) || tiers.at(-1)
  const everyPlace = grouped(sorted, tier.key), places = everyPlace.slice(0, room), index = new Map(places.map(([key], i) => [key, i]))
  const lately = flows(members, false), total = wantsTotals || !lately.length
  const shown = (total ? flows(members, true) : lately).map(flow => ({ ...flow, from: index.get(tier.key(flow.victim)), to: index.get(tier.key(flow.thief)) })).filter(flow => flow.from >= 0 && flow.to >= 0)
  const arrows = grouped(shown, flow => `${flow.from} ${flow.to}`).map(([, all]) => ({ ...all[0], tasks: tasksOf(all) })).sort((a, b) => b.tasks - a.tasks)
  const period = Math.max(0, ...members.map(m => samples.get(m.id)).filter(Boolean).map(all => all.at(-1).at - all[0].at)), unknown = members.filter(m => alive(m) && !samples.has(m.id)).length
  const groupings = tiers.slice(tiers.indexOf(tier) + 1).filter(t => members.some(m => m.labels?.[t.word]))
  return section('steals', 'Who steals from whom', [
    samples.size > 0 && h('span', { class: 'soft' }, `${many(tasksOf(shown), 'task')} ${total ? 'since the nodes started' : `in the last ${count(period / 1000)} s`}; arrows point to the thief`),
    h('div', { class: 'legend push' }, members.some(m => rackOf(m) || zoneOf(m)) && levels.map(([level, says]) => h('span', { class: 'near' }, h('i', { class: `key ${level}` }), `${says}: ${count(tasksOf(shown.filter(flow => levelOf(flow) === level)))}`)),
      lately.length > 0 && button('Totals', () => { wantsTotals = !wantsTotals; repaint() }, { 'aria-pressed': String(wantsTotals) }))],
  arrows.length > 0 && picture(arrows.slice(0, mostArrows), tier, places.length, width),
  h('div', { class: 'places' }, places.map(([, all], i) => place(all, tier, 100 / places.length, tasksOf(arrows.filter(a => a.to === i)), tasksOf(arrows.filter(a => a.from === i))))),
  groupings.map(grouping => braces(places.map(([, all]) => all[0]), grouping)),
  everyPlace.length > room && note(`${many(everyPlace.length - room, `more ${tier.word}`)} and their steals are not shown: use the filter to find them.`),
  unknown > 0 && samples.size + cluster.activity.size > 0 && note(`The steals of ${many(unknown, 'node')} are not known.`))
}

// braces groups the places, each given by one of its nodes, by a higher tier.
const braces = (nodes, tier) => h('div', { class: 'places soft' },
  grouped(nodes, tier.key).map(([, all]) => h('div', { width: 100 * all.length / nodes.length }, h('div', { class: 'brace' }), plain(tier.title(all[0])))))

function place(all, tier, width, took, gave) {
  const [m] = all, title = plain(tier.title(m)), gone = all.filter(m => m.gone).length
  return h('div', { width }, tier.word === 'node' ? h('a', { href: link(['node', m.id]) }, name(title)) : h('b', null, title),
    gone > 0 && h('div', { class: 'bad' }, all.length > 1 ? `${count(gone)} gone` : 'gone'),
    took + gave > 0 && h('div', { class: 'soft' }, [took > 0 && `took ${count(took)}`, gave > 0 && `gave ${count(gave)}`].filter(Boolean).join(', ')))
}

// picture draws the arrows, the largest first. An arrow leaves a place beside its middle and arrives on the other side, so that the two directions between two places stay apart.
function picture(arrows, tier, placeCount, width) {
  const step = width / placeCount, longest = Math.max(1, ...arrows.map(a => Math.abs(a.to - a.from))), base = height - 10
  const drawn = arrows.map((arrow, rank) => {
    const length = arrow.to - arrow.from, way = length < 0 ? -1 : 1, offset = Math.min(step / 4, 24) * (1 - Math.abs(length) / (longest + 1)) + 4
    const [from, to] = length ? [(arrow.from + .5) * step + way * offset, (arrow.to + .5) * step - way * offset] : [(arrow.from + .5) * step - 14, (arrow.to + .5) * step + 14]
    const rise = (base - 18) * (Math.max(Math.abs(length), .5) / longest) ** .7 * (way < 0 ? .78 : 1), thickness = 1 + 7 * arrow.tasks / arrows[0].tasks, tip = 3 + thickness / 2
    const says = plain(`${tier.title(arrow.thief)} took ${many(arrow.tasks, 'task')} from ${tier.title(arrow.victim)}`)
    return {
      says, number: rank < mostNumbers && h('text', { x: (from + to) / 2, y: base - rise + 4 }, count(arrow.tasks)),
      shape: h('g', { class: levelOf(arrow) }, h('title', null, says),
        h('path', { class: 'arc', 'stroke-width': thickness.toFixed(1), d: `M${from} ${base + 8}V${base}A${Math.abs(to - from) / 2} ${rise} 0 0 ${way > 0 ? 1 : 0} ${to} ${base}` }),
        h('path', { class: 'tip', d: `M${to - tip} ${base}h${2 * tip}l${-tip} 9z` })),
    }
  })
  return h('svg', { class: 'arcs', viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': drawn.slice(0, mostNumbers).map(d => d.says).join('; ') }, drawn.map(d => d.shape).reverse(), drawn.map(d => d.number))
}
