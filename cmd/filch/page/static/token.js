// The access token. It comes in the fragment of the URL that "filch web" prints, which no request contains, and stays in the sessionStorage of
// a tab. A new tab has none, so it asks the open tabs over a BroadcastChannel. Browsers deliver these messages only within one profile and one
// origin, which includes the port, so neither another site, nor a server on another port, nor another user's browser can ask or listen.
//
// The other ways would let more in:
//   - Cookies go to every port of a host, and so to any server that another user of the machine runs.
//   - localStorage outlasts the tabs. If another user later listens on this port, for example after an SSH tunnel has closed, that user's page
//     could read a token that is still valid at the other end.
//   - A token in every link would be in each link that a user copies for a colleague.
//
// The channel keeps nothing once the tabs are closed, and a tab stops answering once it notices that its server is gone. A tab that stays open
// while another server takes the port does give its token away, but its next request would do that anyway. A token is worthless once its
// "filch web" has ended.

const key = 'filch-token ' + location.pathname // a proxy may serve several dashboards in one origin
const tabs = new BroadcastChannel(key)
const answerWithin = 500 // ms for which a request waits for other tabs

let works = false // whether the last request of this tab was accepted
let arrived = () => {}

tabs.onmessage = ({ data }) => {
  if (works && !data.token) tabs.postMessage({ token: sessionStorage.getItem(key) })
  if (works || !data.token) return
  sessionStorage.setItem(key, data.token)
  arrived()
}

// takeToken moves a token from the URL to this tab.
export function takeToken() {
  const token = /^#token=([\w-]+)$/.exec(location.hash)
  if (!token) return
  sessionStorage.setItem(key, token[1])
  history.replaceState(null, '', '#/')
}

let asking = null // the promise of the question that is under way

// token returns the token of this tab or else of another one, or null.
export async function token() {
  if (!sessionStorage.getItem(key)) {
    await (asking ||= new Promise(done => {
      arrived = done
      setTimeout(done, answerWithin)
      tabs.postMessage({})
    }))
    asking = null
  }
  return sessionStorage.getItem(key)
}

// noteStatus takes the status of a request that was sent with a token, or 0 if the server is gone. A refused token is dropped: another tab may have a newer one.
export function noteStatus(sent, status) {
  works = status > 0 && status !== 401
  if (status === 401 && sent === sessionStorage.getItem(key)) sessionStorage.removeItem(key)
}
