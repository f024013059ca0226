package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/settings"
)

var serverRoles = map[string]config.Roles{"serve": {Node: true, Gateway: true}, "node": {Node: true}, "gateway": {Gateway: true}}

func checkCommand() *cobra.Command {
	o := &options{}
	cmd := &cobra.Command{
		Use:   "check [serve|node|gateway]",
		Short: "Validate token, credentials, rules and configuration files",
		Long: `Load files as a server would, without starting one or using the network. The digests of
token and rules files are those that 'ringmod status' shows.

With --config or the name of a server command, check that server's configuration file,
its RINGMOD_* variables and the files that they name. The default is serve, and also
gateway if the file has keys that serve ignores. It also prints the upgrade steps that
may apply to that configuration, so run it with the new binary before you upgrade.

Exit status: 2 if a file is invalid or unreadable, or has a placeholder in place of a token
or a webhook secret; 0 otherwise, even with warnings.`,
		Example: "  ringmod check --auth-file tokens --rules rules.yaml\n" +
			"  ringmod check --credentials credentials.yaml --private git.example.com\n" +
			"  ringmod check gateway --config /etc/ringmod/ringmod.yaml",
		ValidArgs: []string{"serve", "node", "gateway"},
		Args: func(_ *cobra.Command, args []string) error {
			if _, known := serverRoles[strings.Join(args, " ")]; len(args) > 0 && !known {
				return settings.Usagef("expected serve, node or gateway, got %q; name a file with a flag, such as --auth-file or --config", strings.Join(args, " "))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 || o.config != "" {
				return checkServer(cmd, args)
			}
			return o.checkNamedFiles(cmd)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Var(settings.Path(&o.AuthFile), "auth-file", "token `file` to check")
	flags.Var(settings.Path(&o.RulesFile), "rules", "rules `file` to check")
	flags.Var(settings.Path(&o.Credentials), "credentials", "credentials `file` to check")
	flags.Var(settings.Lines(&o.Private), "private", "private module `patterns`, to compare with --credentials and with anonymous access")
	flags.Var(settings.Path(&o.GitConfig), "git-config", "git configuration `file` to check")
	flags.Var(settings.Path(&o.HookSecretFile), "hook-secret-file", "`file` of webhook secrets to check")
	flags.Var(settings.Path(&o.config), "config", "configuration `file` to check, with the files that it names")
	return cmd
}

// checkNamedFiles checks only the files on the command line, so that the result does not depend on the machine.
func (o *options) checkNamedFiles(cmd *cobra.Command) error {
	private, err := patterns.Parse(o.Private)
	if err != nil {
		return settings.Usagef("--private: %w", err)
	}
	if config.MeansCluster(o.AuthFile) || config.MeansCluster(o.RulesFile) {
		return settings.Usagef("'cluster' is a setting of gateways: name the file that you apply, or add 'gateway' to check a gateway's settings")
	}
	o.Private = cmp.Or(private, "*") // without patterns, accept all credentials
	valid, err := o.printValidFiles(cmd, private)
	if err == nil && valid == 0 {
		return settings.Usagef("specify a file to check, such as --auth-file, --credentials, --rules or --config")
	}
	if err == nil && o.Credentials != "" && !cmd.Flags().Changed("private") {
		fmt.Fprintln(cmd.OutOrStdout(), "Add --private to check that the nodes' private patterns cover the credentials.")
	}
	return err
}

func checkServer(cmd *cobra.Command, args []string) error {
	name := "serve"
	if len(args) > 0 {
		name = args[0]
	}
	o, err := readAsServer(cmd, name)
	if err != nil {
		return err
	}
	if len(args) == 0 && len(o.origins.Ignored) > 0 {
		if _, err := readAsServer(cmd, "gateway"); err != nil {
			return err
		}
	}
	if _, err := o.printValidFiles(cmd, o.Private); err != nil {
		return o.origins.Explain(err)
	}
	if file := o.origins.EmptyFile; file != "" {
		warningLogger(cmd.ErrOrStderr()).Warn("the configuration file sets nothing", "path", file)
	}
	for _, variable := range o.origins.Unknown {
		warningLogger(cmd.ErrOrStderr()).Warn("ignoring unknown environment variable", "variable", variable)
	}
	steps, err := o.UpgradeSteps(cmd.Context())
	if err != nil {
		return err
	}
	for _, step := range steps {
		fmt.Fprintln(cmd.OutOrStdout(), "Upgrade step:", step)
	}
	ignored := ""
	if keys := o.origins.Ignored; len(keys) > 0 {
		ignored = ", which ignores " + strings.Join(keys, ", ")
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "The configuration is valid for 'ringmod %s'%s.\n", name, ignored)
	return err
}

// readAsServer returns the options that the named server command would have with the flags of cmd.
func readAsServer(cmd *cobra.Command, name string) (_ *options, err error) {
	o, server := &options{Options: config.Options{Roles: serverRoles[name]}}, &cobra.Command{}
	o.bind(server.Flags())
	settings.Lenient(server.Flags())
	cmd.AddCommand(server) // so that completeFlags finds the keys of the other commands
	defer cmd.RemoveCommand(server)
	cmd.Flags().Visit(func(f *pflag.Flag) { err = errors.Join(err, server.Flags().Set(f.Name, f.Value.String())) })
	if err != nil {
		return nil, settings.Usagef("'ringmod %s': %w", name, err)
	}
	if err := o.read(server); err != nil {
		return nil, err
	}
	_, _, err = o.logger(io.Discard)
	return o, o.origins.Explain(err)
}

func (o *options) printValidFiles(cmd *cobra.Command, private string) (count int, _ error) {
	valid, err := o.CheckFiles(warningLogger(cmd.ErrOrStderr()), private)
	for _, f := range valid {
		if f.Digest == "" {
			fmt.Fprintf(cmd.OutOrStdout(), "%s is valid.\n", f.Path)
		} else {
			fmt.Fprintf(cmd.OutOrStdout(), "%s is valid: digest %s.\n", f.Path, f.Digest)
		}
	}
	return len(valid), err
}

// warningLogger prints the warnings that a server would log, without their times.
func warningLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
}
