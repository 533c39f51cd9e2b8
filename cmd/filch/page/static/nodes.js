// The table of nodes, and the commands that use most memory.
import { repaint } from './ask.js'
import { alive, be, byWhom, cluster, condition, mostInDetail, watch } from './cluster.js'
import { button, h, link, name, note, section, table, unknown } from './dom.js'
import { ofNode } from './filter.js'
import { runningTable } from './running.js'
import { leftRows, lossRows, troubleTable } from './trouble.js'
import { count, grouped, inOrder, listed, many, partOf, plain, size, sum } from './words.js'

const mostRows = 60, mostCommands = 5

// A column has a title, the figure that it is sorted by, and whether the largest comes first. Nodes without the figure come last.
const columns = [
  { title: 'Node', of: m => m.name },
  { title: 'Rack', of: m => m.labels?.rack },
  { title: 'Cores', of: m => m.busy === null ? undefined : m.busy / m.cores, down: true, num: true },
  { title: 'CPU', of: m => m.cpu, down: true, num: true },
  { title: 'Memory in use', of: m => m.memory && m.memory.used / m.memory.all, down: true, num: true },
  { title: 'Free disk', of: m => m.disk?.free, num: true },
  { title: 'Speed', of: m => m.speed, num: true },
  { title: 'GPUs and their holders', of: m => m.devices.length ? m.devices.filter(d => d.held).length : undefined, down: true },
  { title: 'User and tenant', of: m => owners(m)[0] },
]
const troubleFirst = { of: m => !alive(m) ? 0 : m.filling ? 1 : m.slow ? 2 : condition(m) ? 3 : 4 }

let sorted = troubleFirst, down = false, all = false

const owners = m => [...new Set(m.holders.map(byWhom).filter(Boolean))].sort()

function compare(a, b) {
  const x = sorted.of(a), y = sorted.of(b)
  if (x === undefined || y === undefined) return (x === undefined) - (y === undefined)
  return (down ? -1 : 1) * (typeof x === 'string' ? inOrder(x, y) : x - y)
}

function head(column) {
  const sort = () => { down = sorted === column ? !down : Boolean(column.down); sorted = column; repaint() }
  return h('th', { scope: 'col', class: column.num && 'num', 'aria-sort': sorted === column && (down ? 'descending' : 'ascending') }, button([column.title, sorted === column && (down ? ' ↓' : ' ↑')], sort))
}

export function nodesView() {
  const { members } = cluster, up = members.filter(alive), shown = members.filter(m => ofNode(m, m.holders)), some = shown.filter(m => !m.gone).sort(compare), large = some.length > mostInDetail
  const left = cluster.left.filter(m => ofNode(m)), hasRacks = members.some(m => m.labels?.rack)
  const heads = columns.slice(0, large ? -1 : undefined).filter(column => hasRacks || column.title !== 'Rack').map(head)
  const nodes = h('section', { class: hasRacks ? 'nodes racks' : 'nodes', 'data-key': 'nodes', 'aria-label': 'Nodes' },
    some.length > 0 && table('Nodes', heads, some.slice(0, all ? Infinity : mostRows).map(m => row(m, !large, hasRacks)), { kind: large && 'many' }),
    !all && some.length > mostRows && h('p', { class: 'more' }, button(`${count(some.length - mostRows)} more`, () => { all = true; repaint() })), !shown.length && !left.length && note('No node matches the filter.'))
  const commands = some.length > 0 && memoryUsers(some)
  if (members.length <= mostInDetail) watch(members) // also those that the filter hides: it finds nodes by what they run
  return [
    h('h1', null, headline(up.length, members.length, cluster.left.length)),
    lead(up, shown.length < members.length && `The filter shows ${many(shown.length, 'node')}.`), troubleTable('Nodes that were lost or have left', [...lossRows(shown), ...leftRows(left)]), large ? [commands, nodes] : [nodes, commands],
  ]
}

function headline(up, all, left) {
  if (up === all && !left) return up === 1 ? `The only node ${be(1)} up.` : `All ${count(up)} nodes ${be()} up.`
  return `${up < all ? `${count(up)} of ` : ''}${many(all, 'node')} ${be(up)} up${left ? `, and ${many(left, 'has', 'have')} left` : ''}.`
}

function lead(up, filtered) {
  const share = (nodes, part, all) => h('strong', null, `${Math.round(100 * sum(nodes, part) / Math.max(1, sum(nodes, all)))} %`)
  const loaded = up.filter(m => m.busy !== null), measured = up.filter(m => m.memory), gpus = up.flatMap(m => m.devices).filter(d => d.name.startsWith('gpu=')), untold = up.filter(m => !m.gauges).length
  const parts = [[share(loaded, m => m.busy, m => m.cores), ' of the cores'], measured.length > 0 && [share(measured, m => m.memory.used, m => m.memory.all), ' of the memory'],
    gpus.length > 0 && [h('strong', null, `${count(gpus.filter(d => d.held).length)} of ${count(gpus.length)}`), ' GPUs']].filter(Boolean)
  return h('p', { class: 'lead' }, parts.map((part, k) => [k === 0 ? '' : k === parts.length - 1 ? ' and ' : ', ', part]), ` ${be()} in use. `, untold > 0 && `${many(untold, 'node reports', 'nodes report')} only cores. `, filtered)
}

// memoryUsers lists the largest commands. In a large cluster only the nodes with the most memory in use are asked.
function memoryUsers(nodes) {
  const asked = nodes.filter(alive).sort((a, b) => (b.memory?.used || 0) - (a.memory?.used || 0)).slice(0, mostInDetail), running = watch(asked).sort((a, b) => (b.memory_bytes || 0) - (a.memory_bytes || 0))
  const silent = asked.filter(m => cluster.silent.has(m.id)), answered = asked.some(m => cluster.activity.get(m.id) && !cluster.activity.get(m.id).missed)
  return section('hungry', 'Commands that use the most memory', h('span', { class: 'soft' }, nodes.length > mostInDetail && `on the ${asked.length} nodes with the most memory in use`),
    answered ? runningTable('Commands that use the most memory', running.slice(0, mostCommands)) : !silent.length && note('Loading …'), silent.length > 0 && note(plain(`No data from ${listed(silent.map(m => m.name), 3)}.`)))
}

const meter = (part, says) => h('div', { class: 'meter' }, h('div', { class: 'bar', 'aria-hidden': 'true' }, part > 0 && h('span', { class: 'done', width: part * 100 })), h('span', { class: 'near' }, says))

// untold stands for a figure that a node has not announced.
export const untold = m => unknown(!alive(m) ? 'The node does not answer.' : m.gauges ? 'The node has not measured this value.' : 'The node runs an earlier release, or has not reported this value yet.')

function row(m, withOwners, withRack) {
  const figure = (says, value, bad) => h('td', { class: bad ? 'num bad' : 'num', 'data-says': says }, value || untold(m)), state = !alive(m) ? 'no answer' : m.conflict ? 'other release' : m.cordoned && 'cordoned'
  return h('tr', { 'data-key': m.id },
    h('th', { scope: 'row', class: 'pair' }, h('a', { href: link(['node', m.id]) }, name(m.name)), state && h('span', { class: m.cordoned ? 'near soft' : 'near bad' }, ' ', state)),
    withRack && h('td', { class: 'in-rack soft', 'data-says': 'Rack' }, m.labels?.rack && name(m.labels.rack)),
    figure('Cores', m.busy !== null && meter(m.busy / m.cores, `${m.busy} of ${m.cores}`)), figure('CPU', m.cpu !== undefined && `${m.cpu} %`),
    figure('Memory', m.memory && meter(m.memory.used / m.memory.all, partOf(m.memory.used, m.memory.all))), figure('Free disk', m.disk && size(m.disk.free), m.filling), figure('Speed', m.speed !== undefined && m.speed.toFixed(2) + '×', m.slow),
    h('td', { class: 'gpus' }, devices(m)), withOwners && h('td', { class: 'by soft' }, owners(m).length > 0 && name(listed(owners(m), 1))))
}

// indices are those of devices as 0–3, 6. Other devices than GPUs have their name before them.
function indices(all) {
  const kind = all[0].name.split('=')[0], numbers = all.map(d => Number(d.name.split('=')[1]))
  const runs = grouped(numbers.map((n, k) => [n, n - k]), ([, run]) => run).map(([, run]) => run.length > 1 ? `${run[0][0]}–${run.at(-1)[0]}` : run[0][0])
  return plain((kind === 'gpu' ? '' : kind + ' ') + runs.join(', '))
}

// devices lists each GPU of a node with its holder; "": it has none.
export function devices(m) {
  const has = (m.has || []).filter(one => one.startsWith('gpu=') && one !== 'gpu=0') // a single number is a count
  if (!m.devices.length) return has.length > 0 && [plain(has.join(' ')), ': holders ', untold(m)]
  return h('div', { class: 'holders' }, grouped(m.devices, d => JSON.stringify([d.name.split('=')[0], d.held, d.job, d.for])).map(([, all]) => {
    const { held, job, for: tenant } = all[0]
    return h('span', null, h('span', { class: 'soft' }, indices(all)), ' ', !held ? 'free' : job ? name(job) : 'held', tenant && [' ', h('span', { class: 'soft for' }, name(tenant))])
  }))
}
