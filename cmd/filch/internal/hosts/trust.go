package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/spf13/cobra"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/control"
)

// trustOptions holds the flags of "filch trust".
type trustOptions struct {
	rotation        secretRotation
	isOff, isDryRun bool
}

// NewTrustCmd returns the command "filch trust".
func NewTrustCmd() *cobra.Command {
	var o trustOptions
	c := &cobra.Command{
		Use:   "trust [flags] [node...]",
		Short: "Choose the nodes that may command others",
		Long: `Replace the list of trusted nodes with the given nodes. All other members are restricted,
including those that join later. A restricted node cannot command other nodes or read their jobs.
It works only for --each and for jobs with --allow-restricted.

Without arguments, show the list and the nodes that lack it. Each change also replaces the
cluster's secret.

` + operatorKeyHelp,
		Example:           "  filch trust laptop server\n  filch trust",
		ValidArgsFunction: o.rotation.local.CompleteNodes(0),
		RunE:              o.run,
	}
	o.rotation.register(c)
	c.Flags().Lookup("force").Usage = "change the list even if it leaves out this machine's node, or if some nodes are too old to enforce it"
	c.Flags().BoolVar(&o.isDryRun, "dry-run", false, "print what would change, and change nothing")
	c.Flags().BoolVar(&o.isOff, "off", false, "delete the list, so that every member is trusted again")
	return c
}

func (o *trustOptions) run(c *cobra.Command, names []string) error {
	if o.isOff && len(names) > 0 {
		return errors.New("--off deletes the whole list: to restrict some nodes, name those that stay trusted, without --off")
	}
	ctx := cli.ContextOf(c)
	client, err := o.rotation.local.Find(ctx)
	if err != nil {
		return err
	}
	survey, err := surveyTrust(ctx, client)
	if err != nil {
		return err
	}
	wanted := identity.TrustList{Exists: !o.isOff}
	if wanted.Trusted, err = resolveMembers(survey.status, names); err != nil {
		return err
	}
	slices.Sort(wanted.Trusted)
	wanted.Trusted = slices.Compact(wanted.Trusted)
	isSame := wanted.Exists == survey.list.Exists && slices.Equal(wanted.Trusted, survey.list.Trusted)
	if wantsChange := o.isOff || len(names) > 0; wantsChange && !isSame {
		if err := o.replaceList(c, client, survey, wanted); err != nil || o.isDryRun {
			return err
		}
	}
	_, err = io.WriteString(c.OutOrStdout(), survey.String())
	return err
}

// replaceList says what will change, signs the wanted list, and updates survey.
func (o *trustOptions) replaceList(c *cobra.Command, client *control.Client, survey *trustSurvey, wanted identity.TrustList) error {
	if err := o.check(survey, wanted); err != nil {
		return err
	}
	if o.isDryRun {
		_, err := io.WriteString(c.OutOrStdout(), survey.describeChange(wanted))
		return err
	}
	fmt.Fprint(c.ErrOrStderr(), survey.describeChange(wanted))
	if stdin, ok := c.InOrStdin().(*os.File); ok && render.IsTerminal(stdin) && o.rotation.keyFile != "-" {
		if err := confirm(c, "The change applies to the whole cluster."); err != nil {
			return err
		}
	}
	key, err := o.rotation.loadOrCreateKey(len(survey.rotations) == 0, c.InOrStdin(), c.ErrOrStderr())
	if err != nil {
		return err
	}
	survey.list = wanted
	survey.status, err = rotateSecret(cli.ContextOf(c), client, survey.status, survey.rotations, key, nil, wanted)
	return err
}

// check refuses a list that would lock the user out, or protect less than it seems to.
func (o *trustOptions) check(survey *trustSurvey, wanted identity.TrustList) error {
	self := control.MemberNamed(survey.roster, "")
	selfID, _ := peer.Decode(self.ID) // no list has the ID of an error
	expelled := survey.namesWhere(func(m control.SecretMember) bool {
		return m.Has == control.IsExpelled && slices.Contains(wanted.Trusted, memberPeerID(m))
	})
	switch tooOld := survey.namesWhere(survey.isTooOld); {
	case feature.Trust.MissingFrom(self.Features):
		return feature.Trust.Refusal(render.Sanitize(self.Name))
	case expelled != "":
		return fmt.Errorf("%s: an expelled node cannot be trusted", expelled)
	case o.rotation.force || !wanted.Exists:
	case wanted.Restricts(selfID) && !survey.list.Restricts(selfID):
		return fmt.Errorf("the list leaves out this machine's node, %s, which could then command no other node: name all nodes that you trust, or use --force", render.Sanitize(self.Name))
	case tooOld != "" && !o.isDryRun:
		return fmt.Errorf("%s: these nodes are too old to enforce the list, so they would be cut off and would still obey any member: %s, or use --force", tooOld, feature.Remedy("them"))
	}
	return nil
}

// A trustSurvey is what this machine's node knows about the list and the members.
type trustSurvey struct {
	status    control.Secret
	roster    []control.Member
	rotations []identity.Rotation
	list      identity.TrustList
}

func surveyTrust(ctx context.Context, client *control.Client) (s *trustSurvey, err error) {
	s = new(trustSurvey)
	if s.roster, err = client.Roster(ctx); err != nil {
		return nil, err
	}
	if s.status, err = client.Secret(ctx); err != nil {
		return nil, err
	}
	s.rotations, err = rotationsOf(s.status)
	s.list = identity.TrustListOf(s.rotations)
	return s, err
}

// warnIfStillTrusted tells the user if a node that has been removed is on the list of trusted nodes.
func warnIfStillTrusted(c *cobra.Command, client *control.Client, id string) {
	survey, err := surveyTrust(cli.ContextOf(c), client)
	if err == nil && slices.Contains(survey.list.Trusted, memberPeerID(control.SecretMember{ID: id})) {
		fmt.Fprintf(c.ErrOrStderr(), "filch: whoever has the node's data directory is still trusted: to end that, run: filch expel %s\n", id)
	}
}

func (s *trustSurvey) isTooOld(m control.SecretMember) bool {
	return m.Has != control.IsExpelled && feature.Trust.MissingFrom(control.MemberNamed(s.roster, m.ID).Features)
}

// namesWhere lists all members that satisfy a condition. It adds the IDs of those that share their name.
func (s *trustSurvey) namesWhere(condition func(control.SecretMember) bool) string {
	countByName := make(map[string]int)
	for _, m := range s.status.Members {
		countByName[m.Name]++
	}
	var names []string
	for _, m := range s.status.Members {
		if countByName[m.Name] > 1 {
			m.Name += " (" + m.ID + ")"
		}
		if condition(m) {
			names = append(names, render.Sanitize(m.Name))
		}
	}
	return strings.Join(names, ", ")
}

// line returns a line with a heading and the members that satisfy a condition, or "" if there are none. It ignores the
// expelled members.
func (s *trustSurvey) line(heading string, condition func(control.SecretMember) bool) string {
	names := s.namesWhere(func(m control.SecretMember) bool { return m.Has != control.IsExpelled && condition(m) })
	if names == "" {
		return ""
	}
	return heading + ": " + names + "\n"
}

// describeLaggards names the nodes that do not follow a new list at once.
func (s *trustSurvey) describeLaggards() string {
	isAway := func(m control.SecretMember) bool { return m.Has != control.HasSecret && !s.isTooOld(m) }
	return s.line("away, and may lack the list until they return", isAway) +
		s.line("too old to enforce the list, and cut off until you upgrade them", s.isTooOld)
}

// String returns the output of "filch trust".
func (s *trustSurvey) String() string {
	if !s.list.Exists {
		return "the cluster has no list of trusted nodes, so every member can command the others\n"
	}
	isRestricted := func(m control.SecretMember) bool { return s.list.Restricts(memberPeerID(m)) }
	trusted := s.line("trusted", func(m control.SecretMember) bool { return !isRestricted(m) })
	return cmp.Or(trusted, "no node is trusted\n") + s.line("restricted", isRestricted) + cmp.Or(s.describeLaggards(), "all nodes have the list\n")
}

// firstListNotice explains the consequences of restricting nodes.
const firstListNotice = `A restricted node cannot command other nodes or read their jobs.
It works only for --each and for jobs with --allow-restricted.
Nodes that join later are restricted, including Go programs and "filch run --join".
`

// runningJobsNotice explains what happens to the work of nodes that lose their trust.
const runningJobsNotice = `Running jobs change as follows:
  A restricted node finishes the tasks that it has started, and hands back the others.
  Its own commands are stopped on other nodes. Jobs that it has sent with --home continue.
  Its replicas no longer count, so a job with --copies may pause.
`

// describeChange says what the wanted list will change.
func (s *trustSurvey) describeChange(wanted identity.TrustList) (text string) {
	losesTrust := func(m control.SecretMember) bool {
		return wanted.Restricts(memberPeerID(m)) && !s.list.Restricts(memberPeerID(m))
	}
	text += s.line("will be trusted", func(m control.SecretMember) bool { return !wanted.Restricts(memberPeerID(m)) })
	text += s.line("will be restricted", func(m control.SecretMember) bool { return wanted.Restricts(memberPeerID(m)) })
	text += s.describeLaggards()
	if !s.list.Exists {
		text += firstListNotice
	}
	if s.namesWhere(losesTrust) != "" {
		text += runningJobsNotice
		text += s.line("home nodes with unfinished jobs", func(m control.SecretMember) bool { return control.MemberNamed(s.roster, m.ID).Working })
	}
	return text + "Earlier join strings will stop working, also on cards that have never been booted.\n"
}
