package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// settingsTable lists the flags of the server commands.
func settingsTable() string {
	type row struct{ name, usage string }
	var rows []row
	commands := map[row][]string{}
	root := rootCommand()
	for _, name := range []string{"serve", "node", "gateway", "dev"} {
		cmd, _, _ := root.Find([]string{name})
		for _, f := range documentedFlags(cmd) {
			variable := "RINGMOD_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
			r := row{flagSyntax(f) + "<br>`" + variable + "`", flagDescription(f)}
			if commands[r] == nil {
				rows = append(rows, r)
			}
			commands[r] = append(commands[r], name)
		}
	}
	var b strings.Builder
	b.WriteString("| Setting | Commands | Description |\n|---|---|---|\n")
	for _, r := range rows {
		fmt.Fprintf(&b, "| %s | %s | %s |\n", r.name, strings.Join(commands[r], ", "), r.usage)
	}
	return b.String()
}

// commandReference renders the help of all visible commands, in the groups of 'ringmod --help'.
func commandReference(t *testing.T) string {
	t.Helper()
	root := rootCommand()
	var index, sections strings.Builder
	index.WriteString("| Command | Description |\n|---|---|\n")

	status, _, err := root.Find([]string{"status"})
	if err != nil {
		t.Fatal(err)
	}
	var connection []string
	for _, name := range []string{"addr", "peer-cert", "peer-key", "peer-ca"} {
		connection = append(connection, flagRow(status.Flags().Lookup(name)))
	}
	fmt.Fprintf(&sections, "\n## Connection flags\n\n%s", flagTable(connection))

	for _, group := range append(slices.Clone(root.Groups()), &cobra.Group{Title: "Other commands"}) {
		commands := slices.DeleteFunc(slices.Clone(root.Commands()), func(cmd *cobra.Command) bool {
			return cmd.GroupID != group.ID || !cmd.IsAvailableCommand()
		})
		if len(commands) > 0 {
			fmt.Fprintf(&sections, "\n## %s\n", strings.TrimSuffix(group.Title, ":"))
		}
		for _, cmd := range commands {
			fmt.Fprintf(&index, "| [`%s`](#ringmod-%[1]s) | %s. |\n", cmd.Name(), escapeMarkdown(cmd.Short))
			sections.WriteString(commandSection(cmd, connection))
		}
	}
	return index.String() + sections.String()
}

// commandSection renders the reference section of cmd. The connection argument holds the table rows
// of the shared connection flags. The section links to those flags and to the server settings
// instead of repeating them.
func commandSection(cmd *cobra.Command, connection []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n### %s\n\n%s.\n\n```txt\n%s\n```\n", cmd.CommandPath(), escapeMarkdown(cmd.Short), cmd.UseLine())
	if cmd.Long != "" {
		b.WriteString("\n" + helpToMarkdown(cmd.Long) + "\n")
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "\nExamples:\n\n<!-- not run: examples from --help -->\n```sh\n%s\n```\n", unindent(cmd.Example))
	}
	if cmd.Flags().Lookup("config") != nil {
		return b.String() + "\nFor the flags, see [Settings](configuration.md#settings).\n"
	}
	var rows []string
	for _, f := range documentedFlags(cmd) {
		rows = append(rows, flagRow(f))
	}
	own := slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return slices.Contains(connection, row) })
	if len(rows)-len(own) == len(connection) {
		rows = own
		b.WriteString("\nAccepts the [connection flags](#connection-flags).\n")
	}
	if len(rows) > 0 {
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
