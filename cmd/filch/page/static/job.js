// One job: how far it is, its tasks, and the output of one of them.
import { called, cancelJob, command, continueJob, hint, line, retryJob } from './act.js'
import { feed, repaint } from './ask.js'
import { alive, cluster, counted, failedJobs, jobPath, mostWatched, nameOf, ofHome, runs, shortJob, watch } from './cluster.js'
import { button, h, link, name, note, section, table, whole } from './dom.js'
import { bar, timeLeft } from './jobs.js'
import { outputOf } from './output.js'
import { runningTable } from './running.js'
import { clock, count, many, plain, shareOf, span, when } from './words.js'

const perPage = 100

let paging = { of: '', from: [0] } // from: the first task of each page so far

// jobView shows a job or a run. task is the index of the task with its output, or undefined; failed: only such tasks are listed.
export function jobView(id, task, failed) {
  const record = failedJobs().find(j => j.key === id), open = cluster.jobs.find(j => j.key === id), known = open || record
  if (known?.run) return known.lost ? lostView(known) : [runView(known), record && firstFailed(record)]
  if (record?.outputs === false && !open) return [h('h1', null, whole(record.title)), lead(record), bar(record), note('The home node no longer stores this job or its output.'), firstFailed(record)]
  if (runs.has(id)) {
    return [h('h1', null, 'This run has ended.'), h('p', { class: 'lead' }, 'The results of a "filch run" are in its terminal and its job log. To see what the node recorded about a task, run:'), line(command('filch', 'explain', `${runs.get(id)}/1`))]
  }
  if (paging.of !== `${id} ${failed}`) paging = { of: `${id} ${failed}`, from: [0] }
  const from = paging.from.at(-1), home = nameOf(id.slice(0, id.lastIndexOf('/')))
  const asked = feed(`job ${id}`, jobPath(id) + '?limit=0'), why = asked.error && `${home}: ${asked.error.message}`
  if (known?.lost && (asked.error || !asked.value)) return lostView(known) // else another node goes on with it
  if (!asked.value) return [h('h1', null, whole(known?.title || shortJob(id))), h('p', { class: why ? 'lead bad' : 'lead' }, plain(why || 'Loading the job from its home node …'))]
  const j = counted(ofHome(asked.value, home)), running = !j.ended && !failed && runningOf(id)
  // The home searches for failures, so they are asked for only when there are more.
  const page = feed(`tasks ${paging.of} ${from}`, `${jobPath(id)}?from=${from}&limit=${perPage}${failed ? '&state=failed' : ''}`, failed || j.ended ? { every: Infinity, mark: j.failed } : {})
  const tasks = page.value?.page || [], choice = (says, on, query) => h('a', { href: link(['job', id], query), class: !on && 'soft', 'aria-current': on && 'true' }, says)
  if (failed) task ??= tasks[0]?.index
  return [
    h('h1', null, whole(j.title)), why && !cluster.stale && h('p', { class: 'bad' }, plain(why), `. This job is shown as of ${clock(asked.at)}.`), lead(j), bar(j),
    h('p', { class: 'acts' }, !j.ended && cancelJob(j), j.paused && !j.resumes && continueJob(j), j.failed > 0 && retryJob(j),
      hint('Trace', ['When each task of ', whole(j.title), ' ran'], 'Writes a file for chrome://tracing or ui.perfetto.dev.', command('filch', 'trace', called(j)) + ' > trace.json')),
    task !== undefined && outputOf(j, task, tasks.find(t => t.index === task)),
    running && section('runs-now', 'Running now', null, runningTable('Running now', running)),
    section('tasks', 'Tasks', [h('span', { class: 'acts' }, choice('All ' + count(j.tasks), !failed), choice('Failed ' + count(j.failed), failed, { failed: 1 })),
      h('span', { class: 'acts push' }, from > 0 && button('Previous', () => { paging.from.pop(); repaint() }), page.value?.next > 0 && button('Next', () => { paging.from.push(page.value.next); repaint() }))],
    tasks.length ? taskTable(id, tasks, task, failed) : note(page.error ? plain(page.error.message) : !page.value ? 'Loading …' : failed ? 'None of these tasks failed.' : 'No tasks.')),
  ]
}

const runningOf = id => watch(cluster.members.filter(m => alive(m) && (m.busy > 0 || m.cordoned)).slice(0, mostWatched)).filter(r => r.of.id === id)

function lead(j) {
  const why = j.paused || j.waits, left = timeLeft(j), share = shareOf(j)
  return h('p', { class: 'lead' }, h('strong', null, `${count(j.done)} of ${many(j.tasks, 'task')}`), ' done', j.running > 0 && `, ${count(j.running)} running`, j.waiting > 0 && `, ${count(j.waiting)} waiting`,
    j.cancelled > 0 && `, ${count(j.cancelled)} cancelled`, j.failed > 0 && [', ', h('strong', { class: 'bad' }, `${count(j.failed)} failed`)], left && `; ${left}`, '. ',
    share && `The job is using ${share}. `, share && !why && j.share.behind && `Its next task waits behind ${plain(j.share.behind)}. `,
    'Submitted', j.user && [' by ', whole(j.user)], j.tenant && [' for ', whole(j.tenant)], ' on ', whole(j.home), j.from && `, ${when(j.from)}`, '. ', why && [h('strong', { class: 'bad' }, j.paused ? 'Paused: ' : 'Waiting: '), plain(why)])
}

function runView(r) {
  return [h('h1', null, whole(r.title)), lead(r), bar(r),
    note('A "filch run" on ', whole(r.home), ': ', h('code', null, plain(r.runs)), '. Its tasks are the inputs that it has read so far, and its output is in its terminal.'),
    h('p', { class: 'acts' }, hint('Why', 'What happened to a task, and why', 'Tasks of a run count from 1.', command('filch', 'explain', r.first_failed?.[0]?.id || `${r.run}/1`))),
    !r.ended && section('runs-now', 'Running now', null, runningTable('Running now', runningOf(r.key)))]
}

// firstFailed lists the failures that a home remembers without their outputs.
const firstFailed = j => j.first_failed?.length > 0 && section('tasks', 'The first tasks that failed', null, taskTable('', j.first_failed))

function lostView(j) {
  return [h('h1', null, whole(j.title)), h('p', { class: 'lead' }, h('strong', { class: 'bad' }, 'Its home node ', whole(j.home), ` ${j.lost}.`), j.tasks > 0 && ` At the last report, ${count(j.done)} of ${many(j.tasks, 'task')} were done${j.failed ? `, and ${count(j.failed)} had failed` : ''}.`), j.tasks > 0 && bar(j),
    j.run ? note('A "filch run" can use the cluster again only when its node is back.') : [note('The tasks and output of this job will be available again when its home node is back. If the job was submitted with --copies, another node can take it over:'), line(command('filch', 'take', called(j)))]]
}

// taskTable lists tasks; with the ID of their job each is a link to its output.
function taskTable(id, tasks, chosen, failed) {
  return table('Tasks', [['Task', 'num'], 'Command', 'State', 'Node', ['Ran', 'num'], ['Exit', 'num']], tasks.map(t => h('tr', { 'data-key': String(t.index), 'aria-selected': t.index === chosen && 'true' },
    h('th', { scope: 'row', class: 'num' }, id ? h('a', { href: link(['job', id, t.index], failed ? { failed: 1 } : {}), 'aria-label': `Output of task ${t.index}` }, t.index) : t.index),
    h('td', { class: 'cut' }, h('code', { title: plain(t.runs) }, plain(t.runs))), h('td', { class: t.state === 'failed' && 'bad', title: t.reason && plain(t.reason) }, t.state, t.tries > 1 && `, ${t.tries} tries`), h('td', null, name(t.host)),
    h('td', { class: 'num' }, t.ran_seconds > 0 && span(t.ran_seconds)), h('td', { class: t.exit ? 'num bad' : 'num' }, t.exit))))
}
