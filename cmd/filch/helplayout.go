package main

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/filchsched/filch/cmd/filch/internal/render"
)

// These constants control the layout of the help. They are measured in terminal columns. A term is the flag or verb
// that stands to the left of a description.
const (
	defaultHelpWidth         = 80  // used for pipes and files; suits a pager on any common terminal
	maxHelpWidth             = 120 // longer lines are hard to read
	maxFlagColumnWidth       = 26  // a longer flag gets a line of its own, so that it does not narrow all descriptions
	minDescriptionWidth      = 36  // with less room beside the terms, descriptions go below them
	ownLineDescriptionIndent = 10  // indentation of a description that is below its term
)

// helpWidth returns the width to which the help is wrapped.
func helpWidth() int {
	if width := render.StdoutTerminal(false).Width; width > 0 {
		return min(width, maxHelpWidth)
	}
	return defaultHelpWidth
}

// printHelp prints the help of c. Subcommands inherit it from the root command. It ignores write errors, because
// runCommandLine reports them.
func printHelp(c *cobra.Command, _ []string) {
	fmt.Fprint(c.OutOrStdout(), helpText(c, helpWidth(), false))
}

// helpText returns the help of c, wrapped to width columns. Examples and other indented paragraphs are not wrapped, so
// that their commands can be copied and their tables stay aligned. "filch run" has so many flags that only the common ones
// are listed, unless showsAll is set.
func helpText(c *cobra.Command, width int, showsAll bool) string {
	p := helpPage{width: width}
	if c.Long != "" {
		p.writeParagraphs(c.Long)
	} else {
		p.writeParagraphs(c.Short)
	}
	p.writeHeading("Usage")
	if c.Runnable() {
		p.writeWrapped("  ", c.UseLine(), 6)
	}
	if c.HasAvailableSubCommands() {
		p.writeWrapped("  ", c.CommandPath()+" [command]", 6)
	}
	if c.HasExample() {
		p.writeHeading("Examples")
		p.WriteString(c.Example + "\n")
	}
	p.writeDefinitions(verbSections(c), func(name string) (string, string) {
		sub, _, _ := c.Find([]string{name})
		return "  " + name, sub.Short
	})
	sections := flagSections(c)
	isAbridged := !showsAll && c.CommandPath() == "filch run"
	if isAbridged {
		sections = sections[:1]
	}
	p.writeDefinitions(sections, func(name string) (string, string) {
		f := c.LocalFlags().Lookup(name)
		value, text := describeFlag(f)
		return formatFlagSyntax(f, value), text
	})
	if isAbridged {
		p.WriteString("\n")
		p.writeWrapped("", fmt.Sprintf(`Run "%s help %s --all" for all flags.`, c.Root().Name(), c.Name()), 0)
	}
	if c.HasAvailableSubCommands() {
		root := c.Root().Name()
		p.WriteString("\n")
		p.writeWrapped("", fmt.Sprintf(`Run "%s help%s COMMAND" for more about a command.`,
			root, strings.TrimPrefix(c.CommandPath(), root)), 0)
	}
	return p.String()
}

// describeFlag returns the placeholder for the value of f, which is empty if f takes no value, and the description of f
// with its default.
func describeFlag(f *pflag.Flag) (value, text string) {
	value, text = pflag.UnquoteUsage(f)
	if f.Value.Type() == "count" {
		value = ""
	}
	switch f.DefValue {
	case "", "false", "0", "[]":
	default:
		text += " (default " + strings.Trim(f.DefValue, "[]") + ")"
	}
	return value, text
}

// formatFlagSyntax returns f as the help lists it, such as "  -j, --jobs N". Long names are aligned with each other.
func formatFlagSyntax(f *pflag.Flag, value string) string {
	term := "      --" + f.Name
	if f.Shorthand != "" {
		term = "  -" + f.Shorthand + ", --" + f.Name
	}
	switch {
	case value == "":
		return term
	case f.NoOptDefVal != "":
		return term + "[=" + value + "]"
	}
	return term + " " + value
}

// A helpPage collects text that is wrapped to a width.
type helpPage struct {
	strings.Builder
	width int // in columns
}

// writeParagraphs writes text, in which blank lines separate the paragraphs. An indented paragraph is written
// unchanged.
func (p *helpPage) writeParagraphs(text string) {
	for i, paragraph := range strings.Split(strings.Trim(text, "\n"), "\n\n") {
		if i > 0 {
			p.WriteString("\n")
		}
		if strings.HasPrefix(paragraph, " ") || strings.HasPrefix(paragraph, "\t") {
			p.WriteString(paragraph + "\n")
		} else {
			p.writeWrapped("", paragraph, 0)
		}
	}
}

// writeHeading starts a section.
func (p *helpPage) writeHeading(title string) {
	p.WriteString("\n")
	p.writeWrapped("", title+":", 0)
}

// writeDefinitions writes a section for each of parts. define returns the term and the description for a name. The
// descriptions of all sections begin in the same column.
func (p *helpPage) writeDefinitions(parts []helpSection, define func(name string) (term, text string)) {
	const gap = 2
	column := 0
	for _, part := range parts {
		for _, name := range part.names {
			term, _ := define(name)
			column = max(column, min(len(term), maxFlagColumnWidth)+gap)
		}
	}
	stacked := p.width-column < minDescriptionWidth
	if stacked {
		column = ownLineDescriptionIndent
	}
	for _, part := range parts {
		p.writeHeading(part.title)
		for _, name := range part.names {
			term, text := define(name)
			if stacked || len(term)+gap > column {
				p.WriteString(term + "\n")
				term = ""
			}
			p.writeWrapped(fmt.Sprintf("%-*s", column, term), text, column)
		}
	}
}

// writeWrapped writes prefix and then the words of text, and indents continuation lines by indent columns. It breaks
// lines only between words, so a flag or a path is never split, even if it is too long for a line.
func (p *helpPage) writeWrapped(prefix, text string, indent int) {
	line := prefix
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0:
			line += word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) <= p.width:
			line += " " + word
		default:
			p.WriteString(line + "\n")
			line = strings.Repeat(" ", indent) + word
		}
	}
	p.WriteString(line + "\n")
}
