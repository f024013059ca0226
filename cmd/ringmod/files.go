package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/version"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/internal/textfmt"
)

func filesCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "files DIR",
		Short: "Generate files for packaging",
		Long: `Write a sample configuration file (config.yaml), man pages (man) and shell completions
(completions) to DIR.`,
		Hidden: true,
		Args:   requireOne("directory: %s DIR"),
		RunE:   func(cmd *cobra.Command, args []string) error { return writeFiles(cmd.Root(), args[0]) },
	}
}

func writeFiles(root *cobra.Command, dir string) error {
	files := map[string]string{"config.yaml": configFile(root), "man/ringmod.1": manPage(root)}
	for _, cmd := range root.Commands() {
		if cmd.IsAvailableCommand() {
			files["man/ringmod-"+cmd.Name()+".1"] = manPage(cmd)
		}
	}
	for name, write := range map[string]func(io.Writer) error{
		"ringmod.bash": func(w io.Writer) error { return root.GenBashCompletionV2(w, true) },
		"_ringmod":     root.GenZshCompletion,
		"ringmod.fish": func(w io.Writer) error { return root.GenFishCompletion(w, true) },
		"ringmod.ps1":  root.GenPowerShellCompletionWithDesc,
	} {
		var text bytes.Buffer
		if err := write(&text); err != nil {
			return err
		}
		files["completions/"+name] = text.String()
	}
	for name, text := range files {
		file := filepath.Join(dir, filepath.FromSlash(name))
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// configFile returns a configuration file in which every setting is commented out.
func configFile(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString(`# ringmod configuration. Each setting is shown with its default; uncomment a line to change it.
# Environment variables override this file: for example, RINGMOD_HTTP_ADDR overrides http-addr.
`)
	var seen []string
	for _, name := range []string{"serve", "gateway"} { // these two commands together have all the server flags
		cmd, _, _ := root.Find([]string{name})
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Name == "help" || f.Name == "config" || slices.Contains(seen, f.Name) {
				return
			}
			seen = append(seen, f.Name)
			_, usage := pflag.UnquoteUsage(f)
			fmt.Fprintf(&b, "\n# %s\n%s\n", strings.Join(textfmt.Wrap(usage, 100), "\n# "),
				strings.TrimSpace("#"+f.Name+": "+strings.Trim(f.DefValue, "[]")))
		})
	}
	return b.String()
}

func manPage(cmd *cobra.Command) string {
	name := strings.ReplaceAll(cmd.CommandPath(), " ", "-")
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 \"\" \"ringmod %s\"\n.SH NAME\n%s \\- %s\n.SH SYNOPSIS\n.B %s\n",
		strings.ToUpper(name), version.String(), escapeRoff(name), escapeRoff(cmd.Short), escapeRoff(cmd.UseLine()))
	if cmd.Long != "" {
		fmt.Fprintf(&b, ".SH DESCRIPTION\n%s\n", strings.ReplaceAll(escapeRoff(cmd.Long), "\n\n", "\n.PP\n"))
	}
	if cmd.HasAvailableSubCommands() {
		b.WriteString(".SH COMMANDS\n")
	}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", escapeRoff(name+"-"+sub.Name()), escapeRoff(sub.Short))
		}
	}
	if cmd.HasAvailableLocalFlags() {
		b.WriteString(".SH OPTIONS\n")
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		argument, usage := pflag.UnquoteUsage(f)
		name := "--" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		fmt.Fprintf(&b, ".TP\n.B %s\n%s\n", escapeRoff(strings.TrimSpace(name+" "+argument)), escapeRoff(usage))
		if d := strings.Trim(f.DefValue, "[]"); d != "" && d != "0" && d != "false" {
			fmt.Fprintf(&b, "(default %s)\n", escapeRoff(d))
		}
	})
	if cmd.Example != "" {
		fmt.Fprintf(&b, ".SH EXAMPLES\n.nf\n%s\n.fi\n", escapeRoff(cmd.Example))
	}
	return b.String()
}

// escapeRoff escapes text so that man(7) prints it literally.
func escapeRoff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(text)
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
			lines[i] = `\&` + line
		}
	}
	return strings.Join(lines, "\n")
}

// unquoteFlagUsage removes backquotes from flag descriptions, so shell completion omits them.
func unquoteFlagUsage(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { _, f.Usage = pflag.UnquoteUsage(f) })
	}
}
