//go:build system

package main

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"
)

// TestThePageWorksBehindAProxy uses a proxy that adds a prefix to the path, and that replaces the header Host as nginx does.
func TestThePageWorksBehindAProxy(t *testing.T) {
	node := startCluster(t, 1)[0]
	printed, _ := node.webPage(t)
	page, err := url.Parse(printed)
	if err != nil {
		t.Fatal(err)
	}
	const prefix = "/tools/filch"
	paths := http.NewServeMux()
	paths.Handle(prefix+"/", http.StripPrefix(prefix, &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(page) }}))
	proxy := httptest.NewServer(paths)
	t.Cleanup(proxy.Close)

	b := startBrowser(t)
	b.size(t, 1280)
	b.call(t, "Page.navigate", map[string]any{"url": proxy.URL + prefix + "/#" + page.Fragment}, nil)
	b.shows(t, "main", "busy")
	b.openJob(t, node.submitted(t, "--anywhere", "echo through; sleep 600"), "/0")
	b.shows(t, "#out", "through")
	b.click(t, "main", "Cancel task")
	b.confirm(t, "Cancel task", "The task is cancelled")
}
