// Actions: each says what it does and shows the same as a command, and happens only after a second click.
import { ask, askAgain, steers } from './ask.js'
import { called, cluster, isScheduled, jobPath, shortJob, unrepaired } from './cluster.js'
import { button, h, whole } from './dom.js'
import { clock, count, grouped, many, plain } from './words.js'

const patience = 20000 // ms for an action: its node may have to pass it on

const quoted = word => /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
export const command = (...words) => words.map(quoted).join(' ')

const box = document.getElementById('ask')

// open shows what is asked, or told, above the page. Escape closes it.
function open(title, ...children) {
  box.replaceChildren(h('h2', { id: 'ask-title' }, title), ...children.flat().filter(Boolean))
  if (!box.open) box.showModal()
}

export const dismiss = () => box.close()
const close = label => h('button', { class: 'do', type: 'button', onclick: dismiss }, label)
export const line = text => h('code', { class: 'command', tabindex: '0' }, plain(text))

// tell shows something that needs no decision.
export const tell = (title, ...children) => open(title, ...children, h('div', { class: 'acts' }, close('Close')))

// confirm asks, and then requests path with POST; says returns what came of it. With keep the action does harm, and the button of that name has the focus.
// An action with a form has request instead of same and path: it returns both for what the user has typed.
function confirm({ title, effect, go, keep, same, path, says, form, request = () => ({ same, path }) }) {
  const equivalent = line(request().same), fields = [...form?.querySelectorAll('input') || []]
  for (const field of fields) field.oninput = () => { equivalent.textContent = plain(request().same) }
  const told = h('p', { role: 'status' }), leave = close(steers && keep || 'Close')
  const act = steers && h('button', { class: keep ? 'do harm' : 'do', type: 'button', onclick: async () => {
    if (!fields.every(field => field.reportValidity())) return
    act.disabled = true
    leave.textContent = 'Close'
    leave.focus()
    told.textContent = 'Asking …'
    try {
      told.textContent = says(await ask(request().path, { method: 'POST', within: patience }))
      act.remove()
    } catch (e) {
      told.textContent = (e.late || e.ended ? 'The action may or may not have taken effect: ' : 'The action failed: ') + plain(e.message)
      act.disabled = false
    }
    askAgain()
  } }, go)
  if (act && !keep) leave.className = 'do quiet'
  open(title, h('p', null, effect), form, h('p', { class: 'soft' }, steers ? 'The equivalent command:' : 'This page is read-only because other machines can reach it. Run this command instead:'), equivalent,
    cluster.stale && h('p', { class: 'bad' }, `This page is out of date: its data is from ${clock(cluster.pulse.at)}. Try the command on another node.`), told, h('div', { class: 'acts' }, keep ? [leave, act] : [act, leave]))
  ;(fields[0] || !keep && act || leave).focus()
}

// A button has its label as a key, so that the focus never passes to another action that takes its place.
const opener = (label, onclick, named) => button(label, onclick, { 'data-key': label, 'aria-label': named })
const action = (label, what) => opener(label, () => confirm({ go: label, ...what }), what.named)

const alreadyFinished = what => `The ${what} had already finished, so nothing was cancelled.`

// cancelJob has no button "Cancel" in its dialog: that could mean the job or the dialog.
export function cancelJob(job) {
  const ended = job.tasks - job.running - job.waiting, by = [job.user && ` by ${job.user}`, job.tenant && ` for ${job.tenant}`].filter(Boolean).join('')
  const parts = [job.running > 0 && `${many(job.running, 'running task')} will be stopped`, job.waiting > 0 && `${many(job.waiting, 'task')} will not start`].filter(Boolean)
  return action('Cancel', {
    named: 'Cancel ' + plain(job.title), title: ['Cancel ', whole(job.title), '?'], keep: 'Keep it', go: `Cancel ${many(job.running + job.waiting, 'task')}`,
    effect: [parts.join(', and ') || 'No task is left', '. ', ended > 0 && (ended === 1 ? 'The finished task keeps its result. ' : `The ${count(ended)} finished tasks keep their results. `), plain(`Submitted${by} on ${job.home}.`)],
    same: command('filch', 'cancel', called(job)), path: jobPath(job.id) + '/cancel?timeout=5',
    says: is => is.already_finished ? alreadyFinished('job') : is.stopped ? 'The job is cancelled, and all its tasks have stopped.' : 'The job is cancelled, and its running tasks are being stopped.',
  })
}

export const cancelTask = (job, task) => action('Cancel task', {
  title: [`Cancel task ${task} of `, whole(job.title), '?'], keep: 'Keep it', effect: 'The task will be stopped, or will not start. The other tasks continue.',
  same: command('filch', 'cancel', `${called(job)}/${task}`), path: `${jobPath(job.id)}/cancel-tasks?tasks=${task}&timeout=5`,
  says: is => is.already_finished ? alreadyFinished('task') : is.stopped ? 'The task is cancelled, and has stopped.' : 'The task is cancelled, and is being stopped.',
})

const resubmitted = is => `The work was resubmitted as job ${shortJob(is.id)}.`

export const retryJob = job => action('Retry', {
  title: ['Retry the ', [unrepaired(job) > 0 && 'failed', job.cancelled > 0 && 'cancelled'].filter(Boolean).join(' and '), ' tasks of ', whole(job.title), '?'],
  effect: 'They will run again as a new job, unless a retry of them is running or has succeeded. The original job keeps its results and output.',
  same: command('filch', 'retry', called(job)), path: jobPath(job.id) + '/retry', says: resubmitted,
})

export const retryTask = (job, task) => action('Retry task', {
  title: [`Retry task ${task} of `, whole(job.title), '?'], effect: 'It will run again as a new job. The original job keeps its results and output.',
  same: command('filch', 'retry', `${called(job)}/${task}`), path: `${jobPath(job.id)}/retry?tasks=${task}`, says: resubmitted,
})

export function continueJob(job) {
  const [label, effect] = isScheduled(job) ? ['Start now', 'The job will no longer wait for its start time.'] : ['Continue', 'The job is paused. Its tasks will start again.']
  return action(label, { title: [label, ': ', whole(job.title), '?'], effect, same: command('filch', 'jobs', called(job), '--continue'), path: jobPath(job.id) + '/continue', says: () => 'The tasks of the job can start.' })
}

// Each flag of "filch update" has a label, and a function that returns the parameter of the API for a value. Only commands have the last three.
// The API would take an amount of memory without a unit for bytes.
const updates = [
  ['nice', 'Nice value', value => ['nice', value]],
  ['max-running', 'Most tasks at a time (0: no limit)', value => ['max_running', value]],
  ['timeout', 'Timeout in seconds (0: none)', value => ['timeout_seconds', value]],
  ['cores', 'Cores for each task', value => ['needs', 'cores=' + value]],
  ['mem', 'Memory for each task, such as 8G', value => value === 'auto' ? ['auto_memory', true] : ['needs', 'mem=' + value], { pattern: '[^:]*[A-Za-z](:.*[A-Za-z])?', title: 'Give a unit, as in 512M or 8G.' }],
]

export const updateJob = job => opener('Update', () => {
  const fields = updates.slice(0, job.kind === 'func' ? 2 : Infinity).map(([flag, label, parameter, checks]) => ({ flag, label, parameter, input: h('input', { name: flag, autocomplete: 'off', ...checks }) }))
  const request = () => {
    const changed = fields.map(f => ({ ...f, value: f.input.value.trim() })).filter(f => f.value)
    const query = grouped(changed.map(f => f.parameter(f.value)), ([name]) => name).map(([name, all]) => [name, all.map(([, value]) => value).join()])
    return { same: command('filch', 'update', called(job), ...changed.flatMap(f => ['--' + f.flag, f.value])), path: `${jobPath(job.id)}/update?${new URLSearchParams(query)}` }
  }
  confirm({
    title: ['Update ', whole(job.title)], go: 'Update', request, form: h('div', { class: 'form' }, fields.map(f => h('label', null, f.label, f.input))), says: () => 'The job has the new values.',
    effect: 'The new values apply to tasks that have not started, and to a later retry. Running tasks get only the new nice value. An empty field keeps its value.',
  })
})

const cordon = (m, label, on, effect) => action(label, {
  title: [label, ' ', whole(m.name), '?'], effect, same: command('filch', label.toLowerCase(), m.ref), path: `/v1/cordon?on=${on}&node=` + encodeURIComponent(m.id),
  says: is => !on ? 'The node can start tasks again.' : is.removable ? 'The node is empty: you can restart or remove it.' : is.empty ? 'The node is idle, and you can restart it. It may hold the only copy of some jobs.' : `The node starts no new tasks. ${many(is.busy.reduce((n, b) => n + b.tasks, 0), 'task is', 'tasks are')} still running on it.`,
})

// steerNode are the actions for a node.
export const steerNode = m => m.cordoned ? [cordon(m, 'Uncordon', false, 'The node will start tasks again.')] : [
  cordon(m, 'Cordon', true, 'The node will start no new tasks. Its running tasks continue, and its waiting tasks move to other nodes.'),
  cordon(m, 'Drain', true, 'The node will start no new tasks, and will be empty once its running tasks have finished. No task is killed. The page of the node shows the remaining tasks.'),
]

// hint is a button that shows a command, and below it what the function more returns.
export const hint = (label, title, says, same, more) => opener(label, () => tell(title, h('p', null, says), line(same), more?.()))
