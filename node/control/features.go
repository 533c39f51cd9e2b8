package control

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/filchsched/filch/internal/feature"
)

// This file lets clients and the server ask what a member can do. See package feature.

// MemberNamed returns the member with the given ID or name, or the queried node itself if name is "". It prefers a
// member that is present, and returns the zero Member, about which nothing is known, if there is none.
func MemberNamed(members []Member, name string) (found Member) {
	for _, m := range members {
		matches := m.Self && name == "" || name != "" && (m.ID == name || m.Name == name)
		switch {
		case !matches:
		case m.ID == name:
			return m
		case found.ID == "", found.Restricted && !m.Restricted, found.Gone != nil && found.Restricted == m.Restricted:
			found = m
		}
	}
	return found
}

// inferFeatures fills in the Features of the members in a list from a node that does not report any.
func inferFeatures(members []Member) {
	evidence := func(m Member) feature.Evidence {
		return feature.Evidence{Kinds: m.Kinds, HasGauges: m.Gauges != nil, CPUFeatures: m.CPUFeatures}
	}
	reporter := MemberNamed(members, "")
	if !reporter.Self || reporter.Features != nil {
		return
	}
	for k, m := range members {
		if m.Self {
			members[k].Features = evidence(m).Names()
		} else if m.Cores > 0 { // otherwise its announcement has not arrived
			members[k].Features = evidence(m).NamesAsReported(evidence(reporter))
		}
	}
}

// submitWithFallback calls submit. If a node rejects the request, it checks the features of the client's node and of
// the member home. It then submits plain commands instead of templates, or names the feature that is missing. A
// rejected request has submitted nothing.
func (c *Client) submitWithFallback(ctx context.Context, home string, s Submission, submit func(Submission) (Submitted, error)) (Submitted, error) {
	j, err := submit(s)
	if refusal := new(Error); !errors.As(err, &refusal) || refusal.Status != http.StatusBadRequest {
		return j, err
	}
	members, _ := c.Members(ctx) // without members, nothing is known to be missing
	all := append([]Submission{s}, s.Together...)
	hasResults := slices.ContainsFunc(all, func(s Submission) bool { return len(s.Results) > 0 })
	hasCheckpoints := slices.ContainsFunc(all, func(s Submission) bool { return len(s.Checkpoints) > 0 })
	hasValues := slices.ContainsFunc(all, func(s Submission) bool { return s.Values != nil })
	for _, m := range []Member{MemberNamed(members, ""), MemberNamed(members, home)} {
		switch {
		case hasResults && feature.ResultFiles.MissingFrom(m.Features):
			return j, feature.ResultFiles.Refusal(m.Name)
		case hasCheckpoints && feature.Checkpoints.MissingFrom(m.Features):
			return j, feature.Checkpoints.Refusal(m.Name)
		case hasValues && feature.Templates.MissingFrom(m.Features):
			if err := s.Expand(); err != nil {
				return j, err
			}
			return submit(s)
		}
	}
	return j, err
}
