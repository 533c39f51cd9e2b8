package control

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// A Cordoning is a request to POST /v1/cordon.
type Cordoning struct {
	On    *bool // whether nothing may start at the node any more; nil: that stays as it is
	Evict bool  // end the commands that run there: their tasks start again elsewhere
}

// Cordon is the answer to POST /v1/cordon.
type Cordon struct {
	Node     string `json:"node"`              // its name
	NodeID   string `json:"node_id,omitempty"` // "": it is of an earlier release
	Cordoned bool   `json:"cordoned"`
	Busy     []Busy `json:"busy"` // what runs there, the oldest first, at most 100
	// Tasks counts those of other nodes that are there: they run, or their outcomes are not delivered.
	Tasks int  `json:"tasks"`
	Empty bool `json:"empty"` // nothing runs there, and nothing is owed to others
}

// Busy is something that runs at a node.
type Busy struct {
	Job        string  `json:"job"`
	Runs       string  `json:"runs"` // the function or program
	Tasks      int     `json:"tasks"`
	RanSeconds float64 `json:"ran_seconds"`
}

func (s *Server) cordon(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	if passed, err := s.passOn(w, r, q.Get("node")); passed || err != nil {
		return err
	}
	var c Cordoning
	for name, set := range map[string]func(bool){"on": func(on bool) { c.On = &on }, "evict": func(on bool) { c.Evict = on }} {
		if text := q.Get(name); text != "" {
			on, err := strconv.ParseBool(text)
			if err != nil {
				return badRequest("%s: %s is neither true nor false", name, clip(text))
			}
			set(on)
		}
	}
	within, err := seconds(q, "timeout", 0, maxWait)
	if err != nil {
		return err
	}
	defer patient(w)()
	answered, err := s.backend.Cordon(r.Context(), c, within)
	return answer(w, answered, err)
}

// Cordon has a node start nothing more, or start work again; "" is the one that is asked. It returns when nothing runs there, or after
// within, which is at most 25 s.
func (c *Client) Cordon(ctx context.Context, node string, what Cordoning, within time.Duration) (is Cordon, err error) {
	q := url.Values{"node": {node}, "evict": {strconv.FormatBool(what.Evict)}, "timeout": {inSeconds(within)}}
	if what.On != nil {
		q.Set("on", strconv.FormatBool(*what.On))
	}
	patient := newClient(c.socket, within+answerTimeout, c.dial)
	err = patient.call(ctx, http.MethodPost, "/v1/cordon?"+q.Encode(), &is)
	return is, err
}
