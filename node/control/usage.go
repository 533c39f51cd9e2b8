package control

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// This file sums up what tenants and users held. Each node counts what it executed, day by day; the asked node adds the members' sums.

const usagePath = "/" + Version + "/usage"

// Usage is the answer to GET /v1/usage.
type Usage struct {
	From   string   `json:"from"` // the first day, in UTC, as 2026-01-02
	To     string   `json:"to"`   // the last one
	Rows   []Used   `json:"rows"` // the most core-hours first
	Nodes  int      `json:"nodes"`
	Silent []Silent `json:"silent"` // members of that time that are missing in the sums, also former ones
}

// Used is what the tasks of one user held for one tenant. Each attempt counts, for as long as it held cores.
type Used struct {
	Tenant    string  `json:"tenant"` // "": none was named; Private: all private work; Others: what a node had no room for
	User      string  `json:"user"`   // "": not known, as of functions
	CoreHours float64 `json:"core_hours"`
	GPUHours  float64 `json:"gpu_hours"`
	Tasks     uint64  `json:"tasks"`  // attempts that have ended
	Failed    uint64  `json:"failed"` // of them
}

// Others is the tenant of what a node ran for more than 256 pairs of tenant and user in one day.
const Others = "(others)"

// Usage returns the sums of the cluster for the days of from and to in UTC, and those between. Zero times stand for the last 30 days.
func (c *Client) Usage(ctx context.Context, from, to time.Time) (all Usage, err error) {
	err = c.call(ctx, http.MethodGet, usageQuery(from, to), &all)
	return all, err
}

func usageQuery(from, to time.Time) string {
	q := url.Values{}
	for name, day := range map[string]time.Time{"from": from, "to": to} {
		if !day.IsZero() {
			q.Set(name, day.UTC().Format(time.DateOnly))
		}
	}
	return usagePath + "?" + q.Encode()
}
