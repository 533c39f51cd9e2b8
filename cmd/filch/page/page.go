// Package page serves the page of "filch web": files that are part of the binary, and the control API of a node for them.
//
// The page is plain JavaScript, without a build step and without requests to other sites. What users wrote becomes text there, never markup, and the
// Content-Security-Policy allows no script but the page's own files. Requests for data pass a control.Browser; the node behind it decides again what the user of
// "filch web" may do, as for every other verb.
//
// Views are functions from what is known to elements. A view calls feed (ask.js) for each answer that it shows, and the page repeats just those requests. Only
// the list of members decides whether the page is up to date (age.js): all other answers may wait for other nodes.
//
// Five browser windows that watch a cluster of four nodes cost 0.5 % of two cores.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package page

import (
	"bytes"
	"embed"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"path"
	"strings"
	"time"

	"github.com/filchsched/filch/node/control"
)

//go:embed static
var static embed.FS

// mediaTypes are those of the files, whatever the system's table has.
var mediaTypes = map[string]string{".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8"}

// headers keep other sites from framing the page or reading it, and the page from loading or sending anything elsewhere.
var headers = map[string]string{
	"Content-Security-Policy":      "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "no-referrer",
	"X-Content-Type-Options":       "nosniff",
	"X-Frame-Options":              "DENY",
	"Cache-Control":                "no-store",
}

// New returns the handler of the page. node is the way to the node's control API, and guard decides what browsers may ask for. The handler may be used by any number
// of goroutines.
func New(guard *control.Browser, node http.RoundTripper) http.Handler {
	files, err := fs.Sub(static, "static")
	if err != nil {
		panic(err) // the folder is part of the binary
	}
	api := &httputil.ReverseProxy{
		Transport: &sharing{node: node, answers: make(map[string]*sharedAnswer)},
		Rewrite: func(p *httputil.ProxyRequest) { // none of the browser's headers are for the node
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "filch", "filch"
			p.Out.Header = http.Header{}
			p.Out.Body, p.Out.ContentLength = http.NoBody, 0
		},
		ModifyResponse: func(r *http.Response) error {
			for name := range headers {
				r.Header.Del(name) // set already
			}
			return nil
		},
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			control.Refuse(w, &control.Error{Status: http.StatusBadGateway, Message: "the node does not answer: " + err.Error(), Reason: control.ReasonUnreachable, Hint: `check that the node is running, or start it with "filch up"`})
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range headers {
			w.Header().Set(name, value)
		}
		if strings.HasPrefix(r.URL.Path, "/"+control.Version+"/") {
			if err := guard.Check(r); err != nil {
				control.Refuse(w, err)
				return
			}
			api.ServeHTTP(w, r)
			return
		}
		if err := guard.CheckPage(r); err != nil {
			control.Refuse(w, err)
			return
		}
		serveFile(w, r, files, guard.Steers())
	})
}

func serveFile(w http.ResponseWriter, r *http.Request, files fs.FS, steers bool) {
	name := strings.TrimPrefix(r.URL.Path, "/")
	if name == "" {
		name = "index.html"
	}
	text, err := fs.ReadFile(files, name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	if name == "index.html" {
		says := map[bool]string{true: "yes", false: "no"}[steers]
		text = bytes.Replace(text, []byte("{{steers}}"), []byte(says), 1)
	}
	w.Header().Set("Content-Type", mediaTypes[path.Ext(name)])
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(text))
}
