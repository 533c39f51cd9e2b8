// What a task prints, which is followed while the page shows it.
import { cancelTask, command, hint, retryTask } from './act.js'
import { ask, pause, repaint } from './ask.js'
import { called, hostOf, jobPath } from './cluster.js'
import { allLines, button, h, note, section } from './dom.js'
import { count, lastState, plain, reasonOf, withoutEscapes } from './words.js'

const mostShown = 1 << 20 // characters of each stream
const downloadWithin = 3600e3 // ms

// Nodes store the two streams separately, so the order between them is not known.
const streams = { stdout: 'Standard output', stderr: 'Standard error' }

let shown = { job: '', task: -1 }, wraps = true, asks = null

// outputOf shows the output of a job's task. about is the task as its home lists it, if that is known.
export function outputOf(job, task, about) {
  follow(job.id, task)
  about = shown.task === task && shown.ended || about
  const how = about?.state === 'failed' && [`failed with exit ${about.exit}`, about.host && ` on ${hostOf(about)}`, about.reason && `: ${reasonOf(about)}`].filter(Boolean).join('')
  const isOver = job.ended || about?.ended, canRetry = ['failed', 'cancelled'].includes(about?.state)
  return section('output', `Output of task ${task}`, [how && h('span', { class: 'bad' }, plain(how)), about?.state === 'cancelled' && h('span', null, 'cancelled'), h('span', { class: 'soft' }, shown.says),
    h('span', { class: 'acts push', 'data-key': 'acts' }, !isOver && cancelTask(job, task), canRetry && retryTask(job, task), button('Wrap lines', () => { wraps = !wraps; repaint() }, { 'aria-pressed': String(wraps), 'data-key': 'wrap' }),
      hint('Full output', 'The full output of the task', 'This page shortens a long output. The command prints all that is stored, and says if a part is missing.', command('filch', 'logs', `${called(job)}/${task}`),
        () => downloads(job, task, shown.ended)))],
  about?.runs && h('p', null, allLines(about.runs)),
  (shown.hasRestarted || about?.tries > 1) && note('The task has started more than once. Only the output of its last attempt is kept.'), h('div', { id: 'out', 'data-keep': '', 'data-key': `${job.id}/${task}`, class: wraps && 'wrap' }))
}

// downloads offers the streams of a finished task as files. output is the last answer about the task, if it has ended.
function downloads(job, task, output) {
  if (!output) return note('You can download the output when the task has ended.')
  const told = h('p', { role: 'status' }), printed = Object.keys(streams).filter(stream => output[`${stream}_bytes`] > 0)
  const save = async stream => {
    told.textContent = 'Downloading …'
    try {
      const file = await ask(`${jobPath(job.id)}/output?task=${task}&stream=${stream}`, { asBlob: true, within: downloadWithin }), all = output[`${stream}_bytes`]
      const href = URL.createObjectURL(file)
      h('a', { href, download: `${called(job).replaceAll('/', '-')}-${task}.${stream}.txt` }).click()
      URL.revokeObjectURL(href)
      told.textContent = file.size < all ? `The file has only the first ${count(file.size)} of ${count(all)} bytes, because the home node lacks what follows.` : `The file has all ${count(all)} bytes.`
    } catch (e) {
      told.textContent = 'The download failed: ' + plain(e.message)
    }
  }
  return h('div', null, h('p', { class: 'acts' }, printed.map(stream => h('button', { class: 'do', type: 'button', onclick: () => save(stream) }, 'Download ' + streams[stream].toLowerCase()))), told)
}

// leave ends what follows an output.
export function leave() {
  asks?.abort()
  asks = null
  shown = { job: '', task: -1 }
}

const rest = () => new Promise(done => setTimeout(done, pause))

const whyEmpty = o => o.stdout_bytes + o.stderr_bytes > 0 ? 'the output is no longer stored' : o.state === 'cancelled' ? 'no output is stored' : 'the task printed nothing'

// follow asks for what a task prints until it has ended or another one is shown. Each question is short, since browsers allow few at a time.
async function follow(id, task) {
  if (shown.job === id && shown.task === task) return
  leave()
  const me = shown = { job: id, task, says: 'asking …' }, signal = (asks = new AbortController()).signal
  const newWriters = () => Object.keys(streams).map(writer)
  let seen = '0', after = 0, writers = newWriters(), hasOutput = false
  while (!signal.aborted) {
    try {
      const is = await ask(`${jobPath(id)}/outputs?tasks=${task}&after=${after}&seen=${encodeURIComponent(seen)}&timeout=1`, { signal })
      for (const o of [...is.running || [], ...is.outputs || []]) {
        if (o.again) {
          document.getElementById('out')?.replaceChildren()
          writers = newWriters()
          me.hasRestarted = true
          repaint()
        }
        for (const write of writers) write(o)
        hasOutput ||= Boolean(o.stdout || o.stderr)
      }
      const ended = is.outputs?.[0], says = ended ? hasOutput ? '' : whyEmpty(ended) : is.running?.length || hasOutput ? 'updates while the task runs' : 'no output yet'
      seen = is.seen || seen
      after = is.after
      me.ended = ended
      if (me.says !== says || ended) {
        me.says = says
        repaint()
      }
      if (ended) return
      if (is.over) await rest() // the job is stuck, and its home answers at once
    } catch (e) {
      if (signal.aborted) return
      me.says = plain(e.message)
      repaint()
      await rest()
    }
  }
}

// markGap rewords the notice in an excerpt, because the bytes that an excerpt lacks are usually still stored.
const markGap = (text, bytes) => text.replace(`[filch: ${bytes} bytes are missing here]`, `[filch: this page leaves out ${count(bytes)} bytes here]`)

// writer returns a function that shows what is new of one stream in an answer, without the sequences that colour a terminal. It keeps the end in view if it was.
function writer(stream) {
  const decoder = new TextDecoder(), lastLine = new Text(), pre = h('pre', { tabindex: '0', 'aria-label': streams[stream] }, lastLine)
  const part = h('div', null, h('h3', null, streams[stream]), pre)
  let unfinished = '', length = 0 // the line that may still change; the length of the others
  return output => {
    if (!output[stream]) return
    if (!part.isConnected) document.getElementById('out')?.[stream === 'stdout' ? 'prepend' : 'append'](part)
    const text = unfinished + decoder.decode(Uint8Array.from(atob(output[stream]), c => c.charCodeAt(0)), { stream: true })
    const lines = withoutEscapes(markGap(text, output[`${stream}_missing_bytes`])).split('\n'), last = lines.pop()
    const finished = lines.map(line => lastState(line) + '\n').join(''), atEnd = pre.scrollHeight - pre.scrollTop - pre.clientHeight < 30
    if (finished) lastLine.before(finished)
    lastLine.data = lastState(last).slice(-mostShown)
    unfinished = lastLine.data + (last.endsWith('\r') ? '\r' : '')
    for (length += finished.length; length > mostShown && pre.childNodes.length > 2; pre.firstChild.remove()) length -= pre.firstChild.length
    if (atEnd) pre.scrollTop = pre.scrollHeight
  }
}
