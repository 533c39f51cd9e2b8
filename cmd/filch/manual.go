package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// writeManual writes man pages for c and all its subcommands into dir, named filch.1, filch-run.1 and so on. The pages
// depend only on the help texts, so the output is reproducible.
func writeManual(c *cobra.Command, dir string) error {
	if dir == "" {
		return fmt.Errorf("--man: give the directory to write the manual pages to")
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("--man: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, manPageName(c)+".1"), []byte(manualPage(c)), 0o644); err != nil {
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

// manPageName returns the name of the man page for c, such as filch-run.
func manPageName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

// manualPage returns the help of c formatted with the man(7) macros.
func manualPage(c *cobra.Command) string {
	c.InitDefaultHelpFlag()
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 \"\" filch \"User Commands\"\n.SH NAME\n%s \\- %s\n", strings.ToUpper(manPageName(c)), manPageName(c), roffEscape(c.Short))
	b.WriteString(".SH SYNOPSIS\n")
	if c.Runnable() {
		fmt.Fprintf(&b, ".B %s\n", roffEscape(c.UseLine()))
	} else {
		fmt.Fprintf(&b, ".B %s\nCOMMAND\n", roffEscape(c.CommandPath()))
	}
	if c.Long != "" {
		b.WriteString(".SH DESCRIPTION\n" + roffParagraphs(c.Long))
	}
	if c.HasExample() {
		b.WriteString(".SH EXAMPLES\n" + roffParagraphs(c.Example))
	}
	for _, part := range verbSections(c) {
		fmt.Fprintf(&b, ".SH %s\n", strings.ToUpper(roffEscape(part.title)))
		for _, name := range part.names {
			sub, _, _ := c.Find([]string{name})
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", roffEscape(manPageName(sub)), roffEscape(sub.Short))
		}
	}
	b.WriteString(".SH OPTIONS\n")
	parts := flagSections(c)
	for _, part := range parts {
		if len(parts) > 1 {
			fmt.Fprintf(&b, ".SS %s\n", roffEscape(part.title))
		}
		for _, name := range part.names {
			b.WriteString(roffOption(c.LocalFlags().Lookup(name)))
		}
	}
	if c.HasParent() {
		fmt.Fprintf(&b, ".SH SEE ALSO\n.BR %s (1)\n", roffEscape(manPageName(c.Parent())))
	}
	return b.String()
}

// roffOption formats a flag and its description as an entry of a man page.
func roffOption(f *pflag.Flag) string {
	value, text := describeFlag(f)
	name := `\fB` + roffEscape("--"+f.Name) + `\fR`
	if f.Shorthand != "" {
		name = `\fB` + roffEscape("-"+f.Shorthand) + `\fR, ` + name
	}
	if value != "" {
		name += ` \fI` + roffEscape(value) + `\fR`
	}
	return ".TP\n" + name + "\n" + roffEscape(text) + "\n"
}

// roffParagraphs formats text as roff paragraphs. Indented paragraphs keep their line breaks and spacing.
func roffParagraphs(text string) string {
	var b strings.Builder
	for _, p := range strings.Split(strings.Trim(text, "\n"), "\n\n") {
		lines := strings.Split(p, "\n")
		for i, l := range lines {
			lines[i] = roffEscape(l)
		}
		if strings.HasPrefix(p, " ") {
			fmt.Fprintf(&b, ".PP\n.nf\n%s\n.fi\n", strings.Join(lines, "\n"))
		} else {
			fmt.Fprintf(&b, ".PP\n%s\n", strings.Join(lines, "\n"))
		}
	}
	return b.String()
}

// roffEscape escapes a line so that roff neither interprets it as a request nor turns its hyphens into dashes.
func roffEscape(line string) string {
	line = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(line)
	if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
		return `\&` + line
	}
	return line
}
