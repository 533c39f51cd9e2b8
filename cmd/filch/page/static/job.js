// One job: how far it is, its tasks, and the output of one of them.
import { cancelJob, command, continueJob, hint, line, retryJob, updateJob } from './act.js'
import { feed } from './ask.js'
import { alive, called, cluster, counted, failedJobs, homeOf, isScheduled, jobPath, mostWatched, nameOf, ofHome, runs, shortJob, unrepaired, watch } from './cluster.js'
import { allLines, h, link, note, section, whole } from './dom.js'
import { words } from './filter.js'
import { bar, timeLeft } from './jobs.js'
import { outputOf } from './output.js'
import { runningTable } from './running.js'
import { taskPage, taskSection, taskTable } from './tasks.js'
import { clock, count, many, plain, shareOf, when } from './words.js'

const flagsEvery = 10000 // ms

// jobView shows a job or a run. task is the index of the task with its output, or undefined; failed: only such tasks are listed.
export function jobView(id, task, failed) {
  const record = failedJobs().find(j => j.key === id), open = cluster.jobs.find(j => j.key === id), known = open || record
  if (known?.run) return known.lost ? lostView(known) : [runView(known), record && firstFailed(record)]
  if (record?.outputs === false && !open) return [h('h1', null, whole(record.title)), lead(record), bar(record), note('The home node no longer stores this job or its output.'), firstFailed(record)]
  if (runs.has(id)) {
    return [h('h1', null, 'This run has ended.'), h('p', { class: 'lead' }, 'The results of a "filch run" are in its terminal and its job log. To see what the node recorded about a task, run:'), line(command('filch', 'explain', `${runs.get(id)}/1`))]
  }
  const home = nameOf(homeOf(id))
  const asked = feed(`job ${id}`, jobPath(id) + '?limit=0'), why = asked.error && `${home}: ${asked.error.message}`
  if (known?.lost && (asked.error || !asked.value)) return lostView(known) // else another node goes on with it
  if (!asked.value) return [h('h1', null, whole(known?.title || shortJob(id))), h('p', { class: why ? 'lead bad' : 'lead' }, plain(why || 'Loading the job from its home node …'))]
  const j = counted(ofHome(asked.value, home)), running = !j.ended && !failed && !words().length && runningOf(id)
  const page = taskPage(id, j, failed), tasks = page.value?.page || [], canRetry = unrepaired(j) + j.cancelled > 0
  const flags = feed(`flags ${id}`, jobPath(id) + '?limit=1', { every: flagsEvery }).value?.flags
  if (failed) task ??= tasks[0]?.index
  return [
    h('h1', null, whole(j.title)), why && !cluster.stale && h('p', { class: 'bad' }, plain(why), `. This job is shown as of ${clock(asked.at)}.`), lead(j), bar(j), retries(j),
    flags?.length > 0 && h('p', { class: 'flags soft' }, 'Current options: ', h('code', null, plain(command(...flags)))),
    h('p', { class: 'acts', 'data-key': 'acts' }, !j.ended && cancelJob(j), (isScheduled(j) || j.paused && !j.resumes) && continueJob(j), canRetry && retryJob(j), (!j.ended || canRetry) && updateJob(j),
      hint('Trace', ['When each task of ', whole(j.title), ' ran'], 'Writes a file for chrome://tracing or ui.perfetto.dev.', command('filch', 'trace', called(j)) + ' > trace.json')),
    task >= j.tasks ? h('p', { class: 'lead bad', role: 'alert' }, `There is no task ${task}: the job has only tasks 0 to ${j.tasks - 1}.`) : task !== undefined && outputOf(j, task, tasks.find(t => t.index === task)),
    running && section('runs-now', 'Running now', null, runningTable('Running now', running)),
    taskSection(id, j, page, task, failed),
  ]
}

// retries links a job to the one that it retries, and to those that retry it.
function retries(j) {
  const to = id => h('a', { href: link(['job', id]) }, shortJob(id))
  return (j.retry_of || j.retries) && h('p', { class: 'retries' }, j.retry_of && ['This job retries tasks of job ', to(j.retry_of), '. '],
    j.retries && ['Its tasks were retried as job ', j.retries.map((id, k) => [k > 0 && ', ', to(id)]), '.'])
}

const runningOf = id => watch(cluster.members.filter(m => alive(m) && (m.busy > 0 || m.cordoned)).slice(0, mostWatched)).filter(r => r.of.id === id)

function lead(j) {
  const why = j.paused || j.waits, left = timeLeft(j), share = shareOf(j)
  return h('p', { class: 'lead' }, h('strong', null, `${count(j.done)} of ${many(j.tasks, 'task')}`), ' done', j.running > 0 && `, ${count(j.running)} running`, j.waiting > 0 && `, ${count(j.waiting)} waiting`,
    j.cancelled > 0 && `, ${count(j.cancelled)} cancelled`, unrepaired(j) > 0 && [', ', h('strong', { class: 'bad' }, `${count(unrepaired(j))} failed`)],
    j.recovered > 0 && `, ${count(j.recovered)} succeeded in a retry`, left && `; ${left}`, '. ',
    share && `The job is using ${share}. `, share && !why && j.share.behind && `Its next task waits behind ${plain(j.share.behind)}. `,
    'Submitted', j.user && [' by ', whole(j.user)], j.tenant && [' for ', whole(j.tenant)], ' on ', whole(j.home), j.from && `, ${when(j.from)}`, '. ',
    isScheduled(j) ? [h('strong', null, 'Scheduled'), ` for ${when(j.begins)}.`] : why && [h('strong', { class: 'bad' }, j.paused ? 'Paused: ' : 'Waiting: '), plain(why)])
}

function runView(r) {
  return [h('h1', null, whole(r.title)), lead(r), bar(r),
    note('A "filch run" on ', whole(r.home), ': ', allLines(r.runs), '. Its tasks are the inputs that it has read so far, and its output is in its terminal.'),
    h('p', { class: 'acts' }, hint('Why', 'What happened to a task, and why', 'Tasks of a run count from 1.', command('filch', 'explain', r.first_failed?.[0]?.id || `${r.run}/1`))),
    !r.ended && section('runs-now', 'Running now', null, runningTable('Running now', runningOf(r.key)))]
}

// firstFailed lists the failures that a home remembers without their outputs.
const firstFailed = j => j.first_failed?.length > 0 && section('tasks', 'The first tasks that failed', null, taskTable('', j.first_failed))

function lostView(j) {
  return [h('h1', null, whole(j.title)), h('p', { class: 'lead' }, h('strong', { class: 'bad' }, 'Its home node ', whole(j.home), ` ${j.lost}.`), j.tasks > 0 && ` At the last report, ${count(j.done)} of ${many(j.tasks, 'task')} were done${j.failed ? `, and ${count(j.failed)} had failed` : ''}.`), j.tasks > 0 && bar(j),
    j.run ? note('A "filch run" can use the cluster again only when its node is back.') : [note('The tasks and output of this job will be available again when its home node is back. If the job was submitted with --copies, another node can take it over:'), line(command('filch', 'take', called(j)))]]
}
