package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// usedBy records which commands have each piece of help text, so that the manual can show it once.
type usedBy struct {
	texts    []string // in order of first use
	commands map[string][]string
}

func (u *usedBy) add(text, command string) {
	if u.commands == nil {
		u.commands = map[string][]string{}
	}
	if u.commands[text] == nil {
		u.texts = append(u.texts, text)
	}
	u.commands[text] = append(u.commands[text], "`"+command+"`")
}

func (u *usedBy) shared(text string) bool { return len(u.commands[text]) > 1 }

func (u *usedBy) names(text string) string { return strings.Join(u.commands[text], ", ") }

// settingsTable lists the flags of the server commands, in one table for each set of commands.
func settingsTable() string {
	var rows usedBy
	var devAlso []string
	root := rootCommand()
	for _, name := range []string{"serve", "node", "gateway", "dev"} {
		cmd, _, _ := root.Find([]string{name})
		for _, f := range documentedFlags(cmd) {
			variable := "RINGMOD_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
			row := "| " + flagSyntax(f) + "<br>`" + variable + "` | " + flagDescription(f) + " |\n"
			if name == "dev" && rows.commands[row] != nil {
				devAlso = append(devAlso, "`--"+f.Name+"`")
			} else {
				rows.add(row, name)
			}
		}
	}
	slices.SortStableFunc(rows.texts, func(a, b string) int { return len(rows.commands[b]) - len(rows.commands[a]) })
	var titles []string
	tables := map[string][]string{}
	for _, row := range rows.texts {
		title := rows.names(row)
		if tables[title] == nil {
			titles = append(titles, title)
		}
		tables[title] = append(tables[title], row)
	}
	var b strings.Builder
	for _, title := range titles {
		fmt.Fprintf(&b, "### %s\n\n%s\n", title, flagTable(tables[title]))
	}
	return b.String() + "`dev` also accepts " + strings.Join(devAlso, ", ") + ".\n"
}

// commandReference renders the help of all visible commands, in the groups of 'ringmod --help'.
func commandReference() string {
	root := rootCommand()
	visible := slices.DeleteFunc(slices.Clone(root.Commands()), func(cmd *cobra.Command) bool { return !cmd.IsAvailableCommand() })
	var flags usedBy
	for _, cmd := range visible {
		for _, row := range commandFlags(cmd) {
			flags.add(row, cmd.Name())
		}
	}

	var index, sections strings.Builder
	index.WriteString("| Group | Commands |\n|---|---|\n")
	for _, group := range append(slices.Clone(root.Groups()), &cobra.Group{Title: "Other commands"}) {
		commands := slices.DeleteFunc(slices.Clone(visible), func(cmd *cobra.Command) bool { return cmd.GroupID != group.ID })
		if len(commands) == 0 {
			continue
		}
		var links []string
		for _, cmd := range commands {
			links = append(links, fmt.Sprintf("[`%s`](#ringmod-%[1]s)", cmd.Name()))
		}
		title := strings.TrimSuffix(group.Title, ":")
		fmt.Fprintf(&index, "| %s | %s |\n", title, strings.Join(links, ", "))
		fmt.Fprintf(&sections, "\n## %s\n%s", title, groupSection(commands, &flags))
	}
	return index.String() + sharedFlags(&flags) + sections.String()
}

// commandFlags returns the table rows for the flags of cmd. Those of a server are in settingsTable.
func commandFlags(cmd *cobra.Command) []string {
	if cmd.Flags().Lookup("log-level") != nil {
		return nil
	}
	var rows []string
	for _, f := range documentedFlags(cmd) {
		rows = append(rows, flagRow(f))
	}
	return rows
}

// sharedFlags lists the flags that several commands have with the same description and default.
func sharedFlags(flags *usedBy) string {
	var b strings.Builder
	b.WriteString("\n## Shared flags\n\n| Flag | Description | Commands |\n|---|---|---|\n")
	first := map[string]string{} // the first flag of each long list of commands
	for _, row := range slices.Sorted(slices.Values(flags.texts)) {
		if !flags.shared(row) {
			continue
		}
		names := flags.names(row)
		if flag, ok := first[names]; ok {
			names = "Same as " + flag
		} else if len(flags.commands[row]) > 10 {
			first[names] = strings.Fields(row)[1]
		}
		fmt.Fprintf(&b, "%s %s |\n", strings.TrimSuffix(row, "\n"), names)
	}
	return b.String()
}

// groupSection renders a group of commands, starting with the paragraphs that several of them share.
func groupSection(commands []*cobra.Command, flags *usedBy) string {
	var paragraphs usedBy
	for _, cmd := range commands {
		for p := range strings.SplitSeq(cmd.Long, "\n\n") {
			if p != "" && !strings.HasPrefix(p, "Exit status") {
				paragraphs.add(p, cmd.Name())
			}
		}
	}
	var b strings.Builder
	for _, p := range paragraphs.texts {
		if paragraphs.shared(p) {
			fmt.Fprintf(&b, "\nFor %s: %s\n", paragraphs.names(p), helpToMarkdown(p))
		}
	}
	for _, cmd := range commands {
		b.WriteString(commandSection(cmd, &paragraphs, flags))
	}
	return b.String()
}

// commandSection renders the help of cmd, without the text that it shares.
func commandSection(cmd *cobra.Command, paragraphs, flags *usedBy) string {
	var b strings.Builder
	own := slices.DeleteFunc(strings.Split(cmd.Long, "\n\n"), paragraphs.shared)
	fmt.Fprintf(&b, "\n### %s\n\n```txt\n%s\n```\n\n%s\n", cmd.CommandPath(), cmd.UseLine(), helpToMarkdown(strings.Join(own, "\n\n")))
	fmt.Fprintf(&b, "\n<!-- not run: examples from --help -->\n```sh\n%s\n```\n", unindent(cmd.Example))
	if rows := slices.DeleteFunc(commandFlags(cmd), flags.shared); len(rows) > 0 {
		b.WriteString("\n" + flagTable(rows))
	}
	return b.String()
}

// helpToMarkdown converts help text to Markdown. Indented lines become code blocks.
func helpToMarkdown(text string) string {
	var parts []string
	for _, part := range regexp.MustCompile(`(?m)(?:^ .*\n?)+|(?:^\S.*\n?)+`).FindAllString(text, -1) {
		if part = strings.TrimRight(part, "\n"); strings.HasPrefix(part, " ") {
			parts = append(parts, "```txt\n"+unindent(part)+"\n```")
		} else {
			parts = append(parts, escapeMarkdown(part))
		}
	}
	return strings.Join(parts, "\n\n")
}

func documentedFlags(cmd *cobra.Command) []*pflag.Flag {
	var flags []*pflag.Flag
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" && !f.Hidden {
			flags = append(flags, f)
		}
	})
	return flags
}

func flagTable(rows []string) string {
	return "| Flag | Description |\n|---|---|\n" + strings.Join(rows, "")
}

func flagRow(f *pflag.Flag) string {
	return "| " + flagSyntax(f) + " | " + flagDescription(f) + " |\n"
}

func flagSyntax(f *pflag.Flag) string {
	if argument, _ := pflag.UnquoteUsage(f); argument != "" {
		return "`--" + f.Name + "` *" + escapeMarkdown(argument) + "*"
	}
	return "`--" + f.Name + "`"
}

func flagDescription(f *pflag.Flag) string {
	_, usage := pflag.UnquoteUsage(f)
	usage = escapeMarkdown(usage)
	if d := strings.Trim(f.DefValue, "[]"); d != "" && d != "0" && d != "false" {
		usage += " (default `" + d + "`)"
	}
	return usage
}

func escapeMarkdown(text string) string {
	return strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`).Replace(text)
}

func unindent(text string) string {
	return regexp.MustCompile(`(?m)^  `).ReplaceAllString(text, "")
}
