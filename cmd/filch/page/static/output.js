// What a task prints, which is followed while the page shows it.
import { called, command, hint } from './act.js'
import { ask, repaint } from './ask.js'
import { jobPath } from './cluster.js'
import { button, h, section } from './dom.js'
import { plain } from './words.js'

const mostShown = 1 << 20 // characters

let shown = { job: '', task: -1, length: 0 }, wraps = true, asks = null

// outputOf shows the output of a job's task. about is the task as its home lists it, if that is known.
export function outputOf(job, task, about) {
  follow(job.id, task)
  about = shown.task === task && shown.ended || about
  const how = about?.state === 'failed' && [`failed with exit ${about.exit}`, about.host && ` on ${about.host}`, about.reason && `: ${about.reason}`].filter(Boolean).join('')
  return section('output', `Output of task ${task}`, [how && h('span', { class: 'bad' }, plain(how)), h('span', { class: 'soft' }, shown.says),
    h('span', { class: 'acts push' }, button('Wrap lines', () => { wraps = !wraps; repaint() }, { 'aria-pressed': String(wraps) }),
      hint('Full output', 'The full output of the task', 'If the output is very long, only its beginning and end are stored.', command('filch', 'logs', `${called(job)}/${task}`)))],
  about?.runs && h('p', null, h('code', null, plain(about.runs))), h('pre', { id: 'out', 'data-keep': '', 'data-key': `${job.id}/${task}`, tabindex: '0', 'aria-label': 'Output', class: wraps && 'wrap' }))
}

// leave ends what follows an output.
export function leave() {
  asks?.abort()
  asks = null
  shown = { job: '', task: -1, length: 0 }
}

// follow asks for what a task prints until it has ended or another one is shown. Each question is short, since browsers allow few at a time.
async function follow(id, task) {
  if (shown.job === id && shown.task === task) return
  leave()
  const me = shown = { job: id, task, length: 0, says: 'asking …' }, signal = (asks = new AbortController()).signal
  const decoders = () => ({ stdout: new TextDecoder(), stderr: new TextDecoder() })
  let seen = '0', after = 0, decode = decoders()
  while (!signal.aborted) {
    try {
      const is = await ask(`${jobPath(id)}/outputs?tasks=${task}&after=${after}&seen=${encodeURIComponent(seen)}&timeout=1`, { signal })
      for (const o of [...is.running || [], ...is.outputs || []]) {
        if (o.again) {
          document.getElementById('out')?.replaceChildren()
          decode = decoders()
        }
        for (const stream of ['stdout', 'stderr']) write(me, decode[stream].decode(Uint8Array.from(atob(o[stream] || ''), c => c.charCodeAt(0)), { stream: true }), stream === 'stderr')
      }
      const ended = is.outputs?.length > 0 || is.over, says = ended ? me.length ? '' : 'the task printed nothing' : is.running?.length || me.length ? 'updates while the task runs' : 'no output yet'
      seen = is.seen || seen
      after = is.after
      me.ended = is.outputs?.[0]
      if (me.says !== says) {
        me.says = says
        repaint()
      }
      if (ended) return
    } catch (e) {
      if (signal.aborted) return
      me.says = plain(e.message)
      repaint()
      await new Promise(done => setTimeout(done, 2000))
    }
  }
}

// write appends text, without the sequences that colour a terminal, and keeps the end in view if it was.
function write(me, text, isError) {
  const out = document.getElementById('out')
  text = text.replace(/\x1b\[[0-9;?]*[ -/]*[@-~]|\x1b[@-Z\\-_]/g, '').replace(/\r\n/g, '\n')
  if (!out || !text) return
  const atEnd = out.scrollHeight - out.scrollTop - out.clientHeight < 30
  out.append(isError ? h('span', { class: 'err' }, text) : text)
  me.length += text.length
  while (me.length > mostShown && out.childNodes.length > 1) {
    me.length -= out.firstChild.textContent.length
    out.firstChild.remove()
  }
  if (atEnd) out.scrollTop = out.scrollHeight
}
