package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// writeManual writes a manual page for c and for each command below it into dir, as filch.1, filch-run.1 and so on. The pages
// follow from the help texts alone, so equal binaries write equal files.
func writeManual(c *cobra.Command, dir string) error {
	if dir == "" {
		return fmt.Errorf("--man: give the directory to write the manual pages to")
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("--man: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, pageName(c)+".1"), []byte(manualPage(c)), 0o644); err != nil {
		return fmt.Errorf("--man: %w", err)
	}
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() || sub.Name() == "help" {
			if err := writeManual(sub, dir); err != nil {
				return err
			}
		}
	}
	return nil
}

// pageName is what man calls the page of c: filch-run.
func pageName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

// manualPage is the help of c in the macros of man(7).
func manualPage(c *cobra.Command) string {
	c.InitDefaultHelpFlag()
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 \"\" filch \"User Commands\"\n.SH NAME\n%s \\- %s\n", strings.ToUpper(pageName(c)), pageName(c), roff(c.Short))
	b.WriteString(".SH SYNOPSIS\n")
	if c.Runnable() {
		fmt.Fprintf(&b, ".B %s\n", roff(c.UseLine()))
	} else {
		fmt.Fprintf(&b, ".B %s\nCOMMAND\n", roff(c.CommandPath()))
	}
	if c.Long != "" {
		b.WriteString(".SH DESCRIPTION\n" + roffText(c.Long))
	}
	if c.HasExample() {
		b.WriteString(".SH EXAMPLES\n" + roffText(c.Example))
	}
	for _, part := range verbs(c) {
		fmt.Fprintf(&b, ".SH %s\n", strings.ToUpper(roff(part.title)))
		for _, name := range part.names {
			sub, _, _ := c.Find([]string{name})
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", roff(pageName(sub)), roff(sub.Short))
		}
	}
	b.WriteString(".SH OPTIONS\n")
	parts := flags(c)
	for _, part := range parts {
		if len(parts) > 1 {
			fmt.Fprintf(&b, ".SS %s\n", roff(part.title))
		}
		for _, name := range part.names {
			b.WriteString(option(c.LocalFlags().Lookup(name)))
		}
	}
	if c.HasParent() {
		fmt.Fprintf(&b, ".SH SEE ALSO\n.BR %s (1)\n", roff(pageName(c.Parent())))
	}
	return b.String()
}

// option is one flag with its description.
func option(f *pflag.Flag) string {
	value, text := describeFlag(f)
	name := `\fB` + roff("--"+f.Name) + `\fR`
	if f.Shorthand != "" {
		name = `\fB` + roff("-"+f.Shorthand) + `\fR, ` + name
	}
	if value != "" {
		name += ` \fI` + roff(value) + `\fR`
	}
	return ".TP\n" + name + "\n" + roff(text) + "\n"
}

// roffText sets paragraphs; those that are indented stay as they are.
func roffText(text string) string {
	var b strings.Builder
	for _, p := range strings.Split(strings.Trim(text, "\n"), "\n\n") {
		lines := strings.Split(p, "\n")
		for i, l := range lines {
			lines[i] = roff(l)
		}
		if strings.HasPrefix(p, " ") {
			fmt.Fprintf(&b, ".PP\n.nf\n%s\n.fi\n", strings.Join(lines, "\n"))
		} else {
			fmt.Fprintf(&b, ".PP\n%s\n", strings.Join(lines, "\n"))
		}
	}
	return b.String()
}

// roff protects a line from being read as a request, and hyphens from becoming dashes.
func roff(line string) string {
	line = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(line)
	if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
		return `\&` + line
	}
	return line
}
