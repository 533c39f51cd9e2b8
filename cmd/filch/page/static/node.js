// One node: its trouble, what it runs and ran, what it is, and how to empty it.
import { command, hint, steerNode } from './act.js'
import { chart } from './chart.js'
import { alive, be, cluster, condition, watch } from './cluster.js'
import { h, link, note, section, whole } from './dom.js'
import { ranOn } from './history.js'
import { devices, untold } from './nodes.js'
import { runningTable } from './running.js'
import { nodeRows, troubleTable } from './trouble.js'
import { count, listed, many, partOf, plain, size, span, when } from './words.js'

export function nodeView(id) {
  const m = cluster.byID.get(id), left = cluster.left.find(m => m.id === id)
  if (left) return [h('h1', null, whole(left.name)), h('p', { class: 'lead' }, 'This node has left the cluster: it was shut down', left.goneSince && ` at ${when(left.goneSince)}`, '.')]
  if (!m) return [h('h1', null, 'This node is not in the cluster.'), h('p', null, h('a', { href: link(['nodes']) }, 'All nodes'))]
  const running = watch([m]).sort((a, b) => (b.memory_bytes || 0) - (a.memory_bytes || 0)), activity = cluster.activity.get(id), known = activity && !activity.missed
  return [
    h('h1', null, whole(m.name)), lead(m), troubleTable('Trouble', nodeRows(m)), alive(m) && h('div', { class: 'acts', 'data-key': 'acts' }, steerNode(m), known && reboot(m, running.length + activity.more)),
    m.cores > 0 && chart([m], false),
    alive(m) && section('runs-now', 'Running now', null, known ? [runningTable('Running now', running), activity.more > 0 && note(`${count(activity.more)} more`)] : note(cluster.silent.has(id) ? plain('Unknown: ' + cluster.silent.get(id)) : 'Loading …')),
    ranOn(m), facts(m),
  ]
}

function lead(m) {
  const queued = m.load?.queued_core_seconds > 0 && `, and the waiting tasks would keep one core busy for ${span(m.load.queued_core_seconds)}`
  if (!alive(m)) return h('p', { class: 'lead bad' }, m.gone ? 'This node is gone.' : 'This node does not answer.')
  return h('p', { class: 'lead' }, m.busy === null ? 'Its load is unknown.' : [h('strong', null, `${m.busy} of ${many(m.cores, 'core')}`), ` ${be(m.cores === 1 ? 1 : m.busy)} busy`, queued, '.'], m.cordoned && ' It is cordoned.')
}

function reboot(m, tasks) {
  const homed = cluster.jobs.filter(j => j.key.startsWith(m.id + '/'))
  const says = [tasks ? `A reboot now would interrupt ${many(tasks, 'task')}.` : 'No task is running on this node.',
    homed.length ? `It is the home node of ${listed(homed.map(j => j.title), 5)}.` : m.working ? 'It is the home node of unfinished jobs.' : 'It is not the home node of any unfinished job.', 'This command lists the work that a reboot would delay or lose, without changing anything:']
  return hint('Safe to reboot?', ['Is it safe to reboot ', whole(m.name), '?'], plain(says.join(' ')), command('filch', 'drain', '--dry-run', m.ref))
}

function facts(m) {
  const all = [
    ['State', condition(m) || m.state], ['CPU', m.cpu === undefined ? untold(m) : `${m.cpu} % in use`], ['Memory', m.memory ? `${partOf(m.memory.used, m.memory.all)} in use` : untold(m)],
    ['Disk', m.disk ? `${partOf(m.disk.free, m.disk.all)} free` : untold(m)], ['Speed', m.speed === undefined ? untold(m) : `${m.speed.toFixed(2)} times that of other nodes, for tasks of the same jobs`], ['GPUs', devices(m)],
    ['Distance', m.self ? 'the node that serves this page' : [m.level, m.rtt_seconds && `${(m.rtt_seconds * 1000).toFixed(1)} ms away`].filter(Boolean).join(', ')],
    ['Machine', m.cores > 0 && `${many(m.cores, 'core')}, ${size(m.memory_bytes)} of memory for tasks, ${m.os} ${m.arch}`], ['Has', m.has?.join(', ')], ['Labels', Object.entries(m.labels || {}).map(([k, v]) => `${k}=${v}`).join(', ')],
    ['Runs', m.kinds?.join(', ')], ['Release', m.version], ['Addresses', m.addrs?.join(', ')], ['ID', m.id],
  ]
  return section('facts', 'Details', null, h('dl', null, all.filter(([, v]) => v).map(([k, v]) => h('div', null, h('dt', null, k), h('dd', null, typeof v === 'string' ? plain(v) : v)))))
}
